#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""meson install and the Debian packages. They are installed into overlays that only the test sees."""
import shlex
import subprocess
import tempfile
import unittest
from pathlib import Path

import support
from hosts import BUILD, SUMMING, needs_root
from support import ROOT, Lab

# With an empty /run, no script of a package can reach this machine's systemd.
OVERLAYS = """
mount -t tmpfs none "$1"
for top in usr etc var; do
  mkdir "$1/$top" "$1/$top.work"
  mount -t overlay -o "lowerdir=/$top,upperdir=$1/$top,workdir=$1/$top.work" none "/$top"
done
mount -t tmpfs none /run
cd "$1"
"""

# Only the environment brings this program under omig.
MOVE = f"""
mkfifo in out
LD_PRELOAD=$library perl -e {shlex.quote(SUMMING)} <in >out &
exec 3>in 4<out
rm in out
read -r pid <&4
grep -q libomig.so /proc/$pid/maps
omctl migrate $pid node2 >/dev/null
omctl where $pid
echo 42 >&3
exec 3>&-
cat <&4
"""


def in_overlays(lab: Lab, script: str) -> list[str]:
    """Runs the script on the lab's first node, and returns its lines. It must print no error."""
    with tempfile.TemporaryDirectory() as place:
        # meson test puts the build's own library in LD_LIBRARY_PATH, where the loader would find it first.
        done = subprocess.run(lab.on(1, "env", "-u", "LD_PRELOAD", "-u", "LD_LIBRARY_PATH",
                                     "PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin",
                                     "unshare", "--mount", "sh", "-ec", OVERLAYS + script, "sh", place),
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, ""), done
    return done.stdout.splitlines()


@needs_root
class MesonInstall(unittest.TestCase):
    INSTALL = f"meson install --no-rebuild --quiet -C {BUILD} >/dev/null\n"

    def setUp(self) -> None:
        self.lab = self.enterContext(Lab(2))

    def test_the_library_is_found_by_its_name_and_at_its_old_path(self) -> None:
        script = self.INSTALL + f"for library in libomig.so /usr/local/lib/omig/libomig.so; do {MOVE}\ndone"
        self.assertEqual(in_overlays(self.lab, script), ["node2", "42"] * 2)

    def test_children_that_cannot_load_it_do_not_complain(self) -> None:
        lines = in_overlays(self.lab, self.INSTALL + """
            cp /usr/bin/id . && chown nobody id && chmod u+s id
            LD_PRELOAD=libomig.so bash -c './id -un; true'
            mkdir root && cp --parents /bin/echo $(ldd /bin/echo | grep -o '/[^ ]*') root
            LD_PRELOAD=libomig.so chroot root /bin/echo inside
            LD_PRELOAD='libm.so.6 libomig.so:libdl.so.2' omctl run -- printenv LD_PRELOAD""")
        self.assertEqual(lines[:2], ["nobody", "inside"])
        self.assertRegex(lines[2], r"^libm.so.6 /usr/local/lib[^:]*/libomig.so:libdl.so.2$")


@support.needs("dh", "lintian")
class Packages(unittest.TestCase):
    packages: list[str]

    @classmethod
    def setUpClass(cls) -> None:
        place = cls.enterClassContext(tempfile.TemporaryDirectory())
        cls.packages = subprocess.check_output([ROOT / "tools/dev.d/package", place], text=True).split()

    def test_lintian_finds_no_error(self) -> None:
        done = subprocess.run(["lintian", "--fail-on", "error", *self.packages], capture_output=True, text=True)
        self.assertEqual(done.returncode, 0, done.stdout)

    def test_they_have_the_version_of_the_programs(self) -> None:
        version = support.run(support.OMCTL, "--version").stdout.split()[1]
        self.assertEqual({Path(package).name.split("_")[1] for package in self.packages}, {version})

    def test_the_static_libraries_are_named(self) -> None:
        (package,) = (each for each in self.packages if Path(each).name.startswith("omig_"))
        sources = support.run("dpkg-deb", "--field", package, "Built-Using").stdout.split()
        self.assertLessEqual({"bearssl", "glibc", "lz4", "openssl"}, set(sources))

    @needs_root
    def test_they_work_and_can_be_removed(self) -> None:
        lines = in_overlays(self.enterContext(Lab(2)), f"""
            dpkg --install {' '.join(self.packages)} >/dev/null
            for library in libomig.so /usr/lib/omig/libomig.so; do {MOVE}
            done
            grep -r /usr/local /lib/systemd/system/omig* /usr/share/omig /usr/lib/*/pkgconfig/omig.pc || true
            cc -o cluster {ROOT}/examples/cluster.c $(pkg-config --cflags --libs omig)
            ./cluster | grep -q node2
            dpkg --purge omig libomig-dev libomig-client0 >/dev/null
            find usr etc -name '*omig*' ! -type c""")
        self.assertEqual(lines, ["node2", "42"] * 2)

    @needs_root
    def test_their_libstdcxx_comes_from_a_package(self) -> None:
        owners = in_overlays(self.enterContext(Lab(1)), f"""
            dpkg --install {' '.join(self.packages)} >/dev/null
            for library in $(ldd /usr/bin/om* /usr/lib/omig/* /usr/lib/*/libomig-client.so 2>/dev/null |
                             awk '/libstdc/ {{ print $3 }}'); do
              dpkg --search "$(realpath "$library")"
            done""")
        self.assertGreaterEqual(len(owners), 4)

    @needs_root
    def test_a_purge_ends_homeds_that_were_started_by_hand(self) -> None:
        lines = in_overlays(self.enterContext(Lab(1)), f"""
            dpkg --path-include '/usr/share/doc/*' --install {' '.join(self.packages)} >/dev/null
            omctl help json | sed -n 1p
            unset OMIG_DIR
            homed --id 1 --speed 1 --listen 127.0.0.1:7001
            install -d -o 54321 "ann's home"
            as_ann() {{ setpriv --reuid 54321 --regid 54321 --clear-groups env -i HOME="$PWD/ann's home" \\
              XDG_RUNTIME_DIR="$PWD/ann's home" "$@"; }}
            as_ann /usr/bin/omctl doctor | grep ' root$'
            as_ann /usr/sbin/homed --id 1 --speed 1 --listen 127.0.0.1:7002
            mkdir -p /var/lib/omig/stores/cached
            as_ann mkdir -p "ann's home/.local/state/omig/node1/stores/cached"
            pids=$(cat /run/omig/homed.pid "ann's home/omig/homed.pid")
            dpkg --purge omig libomig-dev libomig-client0 >/dev/null
            for pid in $pids; do test -e /proc/$pid/exe || echo ended; done
            find "ann's home" -name stores
            ls /var/lib/omig | grep -v revoked.json""")
        self.assertEqual(lines, ["# JSON output", "ok       root", "ended", "ended", "authority.pem", "identity.pem"])


if __name__ == "__main__":
    support.main()
