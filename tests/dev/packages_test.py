#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""Tests how tools/dev gets its packages. A fake apt-get and dpkg stand in, so this machine is not changed."""
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

import support

TOOLS = Path(__file__).resolve().parents[2] / "tools"
FAKES = {
    "dpkg-query": '[[ " $MISSING " != *" ${!#} "* ]] && printf installed',
    "apt-get": 'echo "$*" >>"$LOG"; [[ " $* " != *" $FAILING "* ]]',
    "dpkg-deb": 'mkdir -p "$3/usr/include/boost"',
    "sudo": 'exec "$@"',
    "meson": "",
    "ninja": "",
}
bookworm_only = unittest.skipUnless("VERSION_CODENAME=bookworm" in Path("/etc/os-release").read_text(),
                                    "only Debian 12 has two Boosts that conflict")


class Packages(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(TOOLS / "dev.d", self.root / "tools/dev.d")
        shutil.copy(TOOLS / "dev", self.root / "tools")
        (self.root / "bin").mkdir()
        for name, body in FAKES.items():
            (self.root / "bin" / name).write_text(f"#!/bin/bash\n{body}\n")
            (self.root / "bin" / name).chmod(0o755)

    def build(self, missing: str, failing: str = "nothing") -> tuple[subprocess.CompletedProcess[str], list[str]]:
        """Runs `tools/dev build`, and also returns the arguments of each call of apt-get."""
        log = self.root / "log"
        log.write_text("")
        environment = {"PATH": f"{self.root}/bin:{os.defpath}", "LOG": str(log), "MISSING": missing, "FAILING": failing}
        done = subprocess.run([self.root / "tools/dev", "build"], env=environment, capture_output=True, text=True)
        return done, log.read_text().splitlines()

    def test_apt_is_not_called_when_nothing_is_missing(self) -> None:
        done, calls = self.build("libboost1.74-dev")
        self.assertEqual((done.returncode, calls), (0, []))

    def test_only_missing_packages_are_installed_and_none_is_removed(self) -> None:
        done, calls = self.build("libboost1.74-dev meson libfmt-dev")
        self.assertEqual(done.returncode, 0)
        self.assertRegex(calls[-1], r"install .*--no-remove \S+ meson libfmt-dev$")

    def test_a_refusal_of_apt_stops_the_build_with_the_reason(self) -> None:
        done, _ = self.build("libboost1.74-dev meson", failing="install")
        self.assertEqual(done.returncode, 1)
        self.assertIn("could not install meson without removing", done.stderr)

    def test_the_library_folder_is_debians_even_without_dpkg_dev(self) -> None:
        (self.root / "bin/meson").write_text('#!/bin/bash\necho "$*" >>"$LOG"\n')
        (self.root / "bin/g++").write_text("#!/bin/bash\necho some-linux-gnu\n")
        (self.root / "bin/g++").chmod(0o755)
        _, calls = self.build("libboost1.74-dev")
        self.assertIn(" --libdir=lib/some-linux-gnu ", calls[0])

    def test_without_apt_only_what_is_missing_is_named(self) -> None:
        for name in ("apt-get", "dpkg-query", "ninja"):
            (self.root / "bin" / name).unlink()
        for name in ("dirname", "grep", "pkg-config"):
            (self.root / "bin" / name).symlink_to(f"/usr/bin/{name}")
        compiler = self.root / "bin/g++"
        compiler.write_text('#!/bin/bash\nif [[ $1 == -E ]]; then ! grep -q liburing; else echo /found; fi\n')
        compiler.chmod(0o755)
        done = subprocess.run([self.root / "tools/dev", "build"], env={"PATH": f"{self.root}/bin"}, capture_output=True,
                              text=True)
        self.assertEqual(done.returncode, 1)
        self.assertIn("missing ninja (ninja-build in Debian), liburing.h (liburing-dev in Debian), and ", done.stderr)

    @bookworm_only
    def test_the_newer_boost_is_installed_where_there_is_none(self) -> None:
        _, calls = self.build("libboost1.74-dev libboost1.81-dev")
        self.assertRegex(calls[-1], r"install .* libboost1.81-dev$")

    @bookworm_only
    def test_the_newer_boost_is_unpacked_once_beside_the_default_one(self) -> None:
        done, calls = self.build("libboost1.81-dev")
        self.assertEqual((done.returncode, calls), (0, ["-q download libboost1.81-dev"]))
        self.assertTrue((self.root / "build-boost/usr/include/boost").is_dir())
        self.assertEqual(self.build("libboost1.81-dev")[1], [])

    @bookworm_only
    def test_a_failed_download_says_why_and_leaves_nothing(self) -> None:
        done, _ = self.build("libboost1.81-dev", failing="download")
        self.assertEqual(done.returncode, 1)
        self.assertIn("needs Boost 1.77", done.stderr)
        self.assertEqual(list(self.root.glob("build*")), [])


if __name__ == "__main__":
    support.main()
