#!/usr/bin/python3 -B
# SPDX-License-Identifier: Apache-2.0
"""omig in roots of other releases of Debian, which mmdebstrap makes and which are kept in build/roots."""
import json
import platform
import shlex
import shutil
import subprocess
import unittest
from pathlib import Path

import support
from hosts import BUILD, SUMMING, needs_root
from support import ROOT, Lab

OWN_RELEASE = platform.freedesktop_os_release().get("VERSION_CODENAME")
OTHER_RELEASE = "bookworm" if OWN_RELEASE == "trixie" else "trixie"
LOADER = "lib/x86_64-linux-gnu/ld-linux-x86-64.so.2"

# The kernel refuses user namespaces after a chroot, but not after pivot_root.
ENTER = """
mount --rbind "$0" "$0" && cd "$0"
for top in dev proc sys; do mount --rbind "/$top" "$top"; done
pivot_root . mnt && umount --lazy /mnt && cd / && exec "$@"
"""

# Its first access to the variable goes through a TLS descriptor, for which the loader saves all registers.
TLS_LIBRARY = "__thread int large[100000]; double add(double x) { return x + ++large[7]; }"
TLS_PROGRAM = """#include <dlfcn.h>
int main(void) { double (*add)(double) = dlsym(dlopen("/tmp/tls.so", RTLD_NOW), "add"); return add(1.5) != 2.5; }"""


def check(*words: object, typed: str = "") -> str:
    done = subprocess.run([str(word) for word in words], input=typed, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}: {done.stdout[-4000:]}{done.stderr[-4000:]}"
    return done.stdout.strip()


def root_of(release: str) -> Path:
    root = BUILD / "roots" / release
    if not root.exists():
        partial = root.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir(parents=True)
        check("mmdebstrap", "--variant=apt", "--include=mount", "--dpkgopt=force-unsafe-io", release, partial)
        partial.rename(root)
    for name in ("hosts", "resolv.conf"):
        shutil.copy(f"/etc/{name}", root / "etc")
    return root


def lend_compiler(root: Path) -> None:
    """Neither release has GCC 16, so the root gets a copy of this machine's, with its own headers and libraries."""
    prefix = Path(check("g++", "-print-prog-name=cc1plus")).resolve().parents[4]
    if prefix == Path("/usr"):
        raise unittest.SkipTest("needs a GCC in a folder of its own")
    if not (root / "opt/gcc").exists():
        check("cp", "-a", prefix, root / "opt/gcc")
    libraries = Path(check("g++", "-print-file-name=libstdc++.so")).resolve().parent.relative_to(prefix)
    (root / "etc/ld.so.conf.d/00-gcc.conf").write_text(f"/opt/gcc/{libraries}\n")
    machine = check("g++", "-dumpmachine")
    for name, driver in {"cc": "gcc", "gcc": "gcc", "c++": "g++", "g++": "g++"}.items():
        wrapper = root / "usr/local/bin" / name
        wrapper.write_text(f'#!/bin/sh\nexec /opt/gcc/bin/{machine}-{driver} --sysroot=/ "$@"\n')
        wrapper.chmod(0o755)
    check(*inside(root), "ldconfig")


def inside(root: Path) -> list[str]:
    path = "PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"
    return ["env", "-i", path, "unshare", "--mount", "sh", "-ec", ENTER, str(root)]


class Site:
    """An omctl on one of the lab's hosts, with a node that is not the lab's."""

    def __init__(self, lab: Lab, number: int, root: Path | None, omctl: object) -> None:
        self.lab, self.number = lab, number
        self.address = lab.address(number).partition(":")[0]
        self.prefix = inside(root) if root else ["env", "-u", "LD_PRELOAD"]
        self.state = self.run("mktemp", "-d", "/tmp/omig-node-XXXXXX")
        self.omctl = ["env", f"OMIG_DIR={self.state}", str(omctl)]
        lab.stack.callback(support.run, *lab.on(number, *self.prefix, *self.omctl, "cluster", "--agent-1", "stop"))

    def run(self, *words: object, typed: str = "") -> str:
        return check(*self.lab.on(self.number, *self.prefix), *words, typed=typed)

    def command(self, *words: object) -> str:
        return self.run(*self.omctl, *words)

    def start(self, homed: object) -> "Site":
        self.run(homed, "--state-dir", self.state, "--id", self.number, "--listen", f"{self.address}:7000")
        return self

    def join(self, founder: "Site") -> None:
        self.command("join", json.loads(founder.command("cluster", "invite", "--json"))["token"])


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.lab = self.enterContext(Lab(2))
        self.here = Site(self.lab, 1, None, support.OMCTL).start(BUILD / "homed/homed")

    def assert_visits(self, home: Site, node: str) -> None:
        """The program is started through a shell, and loads a library, forks and executes at its end, while away."""
        script = SUMMING + "; require POSIX; system qw(echo), POSIX::floor(7.5)"
        program = self.lab.start(home.number, *home.prefix, *home.omctl, "run", "--lock", "--", "sh", "-c",
                                 'exec perl -e "$0"', script, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert program.stdout
        pid = int(program.stdout.readline())
        for where in (node, "home", node):
            home.command("migrate", pid, where)
            print(14, file=program.stdin, flush=True)
        self.assertEqual(home.command("where", pid), node)
        self.assertEqual((program.communicate(timeout=support.LIMIT_S)[0], program.returncode), ("42\n7\n", 0))


@needs_root
@support.needs("mmdebstrap", "git")
class OtherRelease(Case):
    """This tree is built on Debian 13, or on 12 if this machine has 13."""

    root: Path

    @classmethod
    def setUpClass(cls) -> None:
        cls.root = root_of(OTHER_RELEASE)
        lend_compiler(cls.root)
        check("sh", "-ec", 'mkdir -p "$1"; cd "$0"; git ls-files -co --exclude-standard | tar -cT - | tar -xC "$1"',
              ROOT, cls.root / "omig")
        check(*inside(cls.root), "env", "OMIG_MESON_OPTIONS=-Doptimization=0 -Dcpp_args=-g0",
              "/omig/tools/dev", "build")

    def setUp(self) -> None:
        super().setUp()
        self.there = Site(self.lab, 2, self.root, "/omig/build/tools/omctl").start("/omig/build/homed/homed")

    def test_programs_move_in_both_directions(self) -> None:
        self.there.join(self.here)
        self.assert_visits(self.here, "node2")
        self.assert_visits(self.there, "node1")

    @unittest.skipIf(OTHER_RELEASE != "trixie", "needs glibc 2.41")
    def test_xsavec_is_masked_only_for_a_loader_that_bears_it(self) -> None:
        there = self.there
        there.run("gcc", "-O2", "-shared", "-fPIC", "-mtls-dialect=gnu2", "-o", "/tmp/tls.so", "-xc", "-",
                  typed=TLS_LIBRARY)
        there.run("gcc", "-o", "/tmp/tls", "-xc", "-", typed=TLS_PROGRAM)
        there.command("set", "cpu_baseline", "x86-64-v3")
        trial = [*there.omctl, "run", "--", "sh", "-c", "/tmp/tls && echo $GLIBC_TUNABLES"]
        self.assertRegex(there.run(*trial), "-XSAVEC$")
        # This copy looks like a loader from before the fix.
        shutil.copy(self.root / LOADER, older := self.root / "tmp/loader")
        older.write_bytes(older.read_bytes().replace(b"tlsdesc_state_full", b"unknown_state_full"))
        self.assertRegex(there.run("sh", "-ec", f'mount --bind /tmp/loader /{LOADER}; "$@"', "sh", *trial), "-XSAVE$")


@needs_root
@support.needs("mmdebstrap")
class OlderLibrary(Case):
    """Debian 11 has glibc 2.31, and few of omig's other libraries."""

    def test_cluster_up_makes_a_node_that_hosts(self) -> None:
        ssh = Path(self.lab.dir, "ssh")
        login = shlex.join(self.lab.on(2, *inside(root_of("bullseye")), "sh", "-c"))
        ssh.write_text(f'''case " $* " in *" -G "*) exit ;; esac; exec {login} "${{!#}}"''')
        self.here.command("cluster", "up", "--ssh", f"bash {ssh}", "old")
        self.assert_visits(self.here, "old")
        self.here.command("cluster", "down")

    def test_the_archive_runs_from_any_directory(self) -> None:
        root = root_of("bullseye")
        (place := root / "srv/any/where").mkdir(parents=True, exist_ok=True)
        self.addCleanup(lambda: (self.lab.stack.close(), shutil.rmtree(place)))
        check("tar", "-xf", check(ROOT / "tools/dev.d/archive", self.lab.dir), "--strip-components=1", "-C", place)
        there = Site(self.lab, 2, root, "/srv/any/where/bin/omctl").start("/srv/any/where/bin/homed")
        there.join(self.here)
        self.assert_visits(self.here, "node2")
        self.assert_visits(there, "node1")
        self.assertEqual(there.run("/srv/any/where/bin/runhome", "echo", "by another name"), "by another name")
        passed_on = there.run("sh", "-c", '"$@" cluster --agent-1 bundle | tar -t', "sh", *there.omctl).split()
        self.assertIn("lib/omig/runtime/libc.so.6", passed_on)


if __name__ == "__main__":
    support.main()
