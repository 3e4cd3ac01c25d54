# SPDX-License-Identifier: Apache-2.0
"""Extended attributes, which `ls -l`, `cp -a` and `sed -i` ask each file for."""
import errno
import os
import struct
import unittest
from pathlib import Path

from test_patterns import PatternCase, make_files
from workers import waits_in

ACL, DEFAULT_ACL = "system.posix_acl_access", "system.posix_acl_default"
NAMES = (ACL, DEFAULT_ACL, "security.selinux", "security.capability", "user.note", "unknown.note", "")


def acl_with_group(gid):
    """The entries are for the owner, the owning group, that group, the mask and others."""
    entries = ((1, 7, -1), (4, 5, -1), (8, 5, gid), (16, 5, -1), (32, 5, -1))
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def questions_about(*files):
    return [step for file in files
            for step in (f"os.listxattr({file})", *(f"os.getxattr({file}, {name!r})" for name in NAMES))]


class ExtendedAttributes(PatternCase):
    def set(self, path, name, value):
        try:
            os.setxattr(path, name, value)
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            self.skipTest(f"this file system has no {name}")

    def test_their_absence_takes_no_wait_for_each_file(self):
        names = make_files([f"tree/{number}" for number in range(200)])
        if os.listxattr(names[0]):
            self.skipTest("every file has a label here")
        self.once("def has(file, name):\n try: return os.getxattr(file, name)\n except OSError as e: return e.errno",
                  f"def ask(file): return os.listxattr(file), has(file, {ACL!r}), has(file, 'security.selinux')")
        self.assert_few(waits_in, f"[ask(name) for name in {names}]", 150)
        self.assert_few(waits_in, f"[(ask(fd := os.open(name, 0)), os.close(fd)) for name in {names}]", 150)
        self.once("tree = os.open('tree', 0)")
        self.assert_few(waits_in, "[ask(f'/proc/self/fd/{tree}/{number}') for number in range(200)]", 150)

    def test_each_kind_of_name_has_its_native_answer(self):
        os.symlink("d/f", "link")
        os.symlink("absent", "dangling")
        os.mkfifo("fifo")
        paths = [repr(path) for path in ("d/f", "link", "d", "dangling", "fifo", "d/f/", "", "/proc/self", "/dev/null")]
        self.once("fds = [os.open(*each) for each in (('d/f', 0), ('d', 0), ('d/f', os.O_PATH))]")
        paths += [f"f'/proc/self/fd/{{{fd}}}{rest}'" for fd in ("fds[0]", "fds[1]", "999")
                  for rest in ("", "/", "/f", "//f", "/../link", "/absent")]
        self.same(*questions_about(*paths, "fds[0]", "fds[1]", "fds[2]", "999"))
        self.same(*(step[:-1] + ", follow_symlinks=False)" for step in questions_about(*paths)))

    def test_a_change_shows_at_once(self):
        os.link("d/f", "other")
        Path("plain").touch()
        self.once("fd = os.open('d/f', 0)", "d = os.open('d', 0)")
        questions = questions_about("'plain'", "'d/f'", "fd", "'d/e'", "'d'", "f'/proc/self/fd/{d}/f'")
        for path, name, value in (("other", "user.note", b"text"), ("d/f", ACL, acl_with_group(os.getgid())),
                                  ("d/e", DEFAULT_ACL, acl_with_group(os.getgid()))):
            self.same(*questions)
            self.set(path, name, value)
            self.assertIn(repr(value), self.same(*questions))
            os.removexattr(path, name)
            self.assertNotIn(repr(value), self.same(*questions))

    def test_its_own_change_shows_at_once(self):
        self.set("d/e", "user.note", b"")
        self.once("def turn():\n os.setxattr('d/f', 'user.note', b''); got = os.listxattr('d/f')\n"
                  " os.removexattr('d/f', 'user.note'); return got, os.listxattr('d/f')", "[turn() for _ in range(20)]")


if __name__ == "__main__":
    unittest.main()
