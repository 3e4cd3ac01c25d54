# SPDX-License-Identifier: Apache-2.0
"""The parts of other projects' test suites that exercise the kernel, as Debian packages them."""
import dataclasses
import os
import re
import subprocess
from pathlib import Path


@dataclasses.dataclass(frozen=True)
class Case:
    """`command` runs in an empty directory. `failure` finds the names of failed tests in its output."""
    command: str
    failure: str
    good_ends: tuple[str, ...] = ("status 0",)


PYTHON = """os posix io fileio file bufio shutil pathlib glob tempfile mmap fcntl select selectors poll epoll pty
    openpty resource time stat genericpath posixpath filecmp fileinput mailbox dbm_dumb dbm_ndbm sqlite3.test_dbapi
    zipimport import py_compile threadedtempfile thread threading threadsignals signal eintr file_eintr fork1 wait3
    wait4 popen pipes subprocess faulthandler socket socketserver logging tarfile unicode_file_functions
    asyncio.test_subprocess asyncio.test_unix_events asyncio.test_sendfile asyncio.test_events
    multiprocessing_fork""".split()
GO = "os os/exec os/signal syscall io/ioutil path/filepath internal/poll net runtime/pprof runtime/debug".split()
GLIB = """fileutils file g-file g-file-info live-g-file readwrite mappedfile mapping dir io-channel io-channel-basic
    unix unix-fd unix-streams pollable socket socket-service credentials gsubprocess spawn-singlethread
    spawn-multithreaded spawn-path-search spawn-test timeout timer thread cond cancellable contexts testfilemonitor
    trash keyfile environment utils async-splice-output-stream stream-rw_all""".split()
# These act only on their own processes and on files in their own directory.
STRESSORS = """access affinity aio alarm brk cap chdir chmod chown clock close context copy-file dentry dir dirdeep
    dirmany dnotify dup dynlib epoll eventfd exec exit-group fallocate fault fcntl fiemap fifo file-ioctl filename flock
    fork fp-error fpunch fsize futex get getrandom hdd hrtimers inotify iomix ioprio itimer lease link locka lockf
    lockofd madvise membarrier memfd mincore mknod mmap mmapaddr mmapfixed mprotect mq mremap msg msync munmap mutex
    nanosleep nice null open personality pidfd pipe poll prctl pthread pty readahead remap rename revio ring-pipe rlimit
    rseq schedpolicy seal seek sem sem-sysv sendfile session set shm shm-sysv sigabrt sigchld sigfd sigfpe sigio signal
    signest sigpending sigpipe sigq sigrt sigsegv sigsuspend sigtrap sock sockfd sockpair spawn splice stackmmap switch
    symlink sync-file tee timer timerfd touch udp utime vdso vfork vm-rw vm-splice wait x86syscall xattr yield
    zero""".split()


def go_case(package: str, programs: Path) -> Case:
    """Go's tests read their own sources, so they run among those."""
    program = programs / f"{package.replace('/', '-')}.test"
    if not program.exists():
        subprocess.run(["/usr/bin/go", "test", "-vet=off", "-c", "-o", program, package], cwd=programs, check=True)
    sources = os.path.realpath(f"/usr/lib/go/src/{package}")
    return Case(f"env -C {sources} {program} -test.short -test.v", r"^\s*--- FAIL: (\S+)")


def find_cases(pattern: re.Pattern[str], programs: Path) -> dict[str, Case]:
    """Compiles what has to be compiled into `programs`."""
    cases = {f"python/{name}": Case(f"python3 -m unittest -v test.test_{name}", r"^(?:FAIL|ERROR): \S+ \((\S+)\)")
             for name in PYTHON}
    cases |= {f"glib/{name}": Case(f"/usr/libexec/installed-tests/glib/{name} --keep-going", r"^not ok \d* ?(\S+)")
              for name in GLIB}
    # stress-ng locks memory if it may, and would then stay at home. Status 7 says only that its counters are inexact.
    cases |= {f"stress/{name}": Case(f"prlimit --memlock=0 stress-ng --{name} 1 --verify --timeout 2",
                                     r"^stress-ng: fail: +\[\d+\] (\D+)", ("status 0", "status 7"))
              for name in STRESSORS}
    cases |= {f"go/{name}": go_case(name, programs) for name in GO if pattern.search(f"go/{name}")}
    return {name: case for name, case in cases.items() if pattern.search(name)}
