# SPDX-License-Identifier: Apache-2.0
"""Executes each line of its input as a list of steps, and prints their results, with errors as their names."""
import ctypes
import errno
import fcntl
import hashlib
import json
import mmap
import os
import resource
import signal
import sys
import time


def status(s):
    return [s.st_mode, s.st_ino, s.st_nlink, s.st_uid, s.st_size, s.st_mtime_ns, s.st_ctime_ns]


def stat(path, **options):
    return status(os.stat(path, **options))


def cat(path, **options):
    fd = os.open(path, os.O_RDONLY, **options)
    try:
        return hashlib.sha256(b"".join(iter(lambda: os.read(fd, 5000), b""))).hexdigest()
    finally:
        os.close(fd)


def attempt(step, names):
    try:
        try:
            code = compile(step, "<step>", "eval")
        except SyntaxError:
            code = compile(step, "<step>", "exec")
        return repr(eval(code, names))
    except OSError as error:
        return errno.errorcode[error.errno]


NAMES = {each.__name__: each for each in (ctypes, fcntl, mmap, os, resource, signal, time, status, stat, cat)}
for line in sys.stdin:
    # Under PYTHONUNBUFFERED print() writes twice, which would add to the calls that tests count.
    sys.stdout.write(json.dumps([attempt(step, NAMES) for step in json.loads(line)]) + "\n")
    sys.stdout.flush()
