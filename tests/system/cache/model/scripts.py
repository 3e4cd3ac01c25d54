# SPDX-License-Identifier: Apache-2.0
"""Makes a script from a seed. Each script uses only a few topics, files and peers, so that its steps meet often."""
import os
import random
import re

from model.operations import OLD
from model.worlds import FULL_DIRECTORIES, Move, Script

PHRASES = 90
RACES = 3
EVENTS = 4

# A phrase is one or more steps. $name stands for a random value, which is the same throughout the phrase. A step goes
# to the phrase's performer, unless it begins with "main:", "home:" or "any:".
BASICS = [
    "open_as($slot, $file, $flags)", "open_as($slot, $file); read($slot, $size)", "close($slot)", "cat($file)",
    "read($any, $size, $times)", "write($any, $tag, $size, $times)", "stat($file)", "stat(fd($any))",
    "os.lseek(fd($any), 0, os.SEEK_CUR)"]
TOPICS = {
    "descriptors": [
        "dup($any, $other, $lowest)", "dup2($any, $other)", "flags($any)", "os.set_inheritable(fd($any), $bool)",
        "os.set_blocking(fd($any), $bool); flags($other)", "fcntl.fcntl(fd($any), fcntl.F_SETFL, $status)",
        "dup($slot, $other); any:read($other, $size); any:read($slot, $size)", "main:crowd($crowd, $lasting)",
        "open_as($slot, $file); dup($slot, $other, $lowest)", "flags($slot); flags($other)",
        "open_as($slot, $file); crowd($crowd, $lasting); read($slot, 4); dup($slot, $other); read($other, 4)"],
    "contents": [
        "os.pread(fd($any), $size, $offset)", "os.pwrite(fd($any), data($tag, $size), $offset)", "readv($any, $size)",
        "os.writev(fd($any), [b'ab', data($tag, $size)])", "os.lseek(fd($any), $offset - 3, $whence)",
        "os.ftruncate(fd($any), $offset)", "os.truncate($file, $offset)", "save($file, $tag, $size); any:cat($file)",
        "readv($any, $size, $offset - 1)", "os.pwritev(fd($any), [b'ab', data($tag, $size)], $offset - 1)",
        "open_as($slot, $file, 'WRONLY APPEND'); any:save($file, $tag, $size); os.lseek(fd($slot), 0, os.SEEK_END)",
        "os.fdatasync(fd($any))", "os.sendfile(fd($any), fd('i'), None, 100)", "read($slot, 32768, 30)",
        "open_as($slot, $file); os.copy_file_range(fd($slot), fd($any), $size); any:read($slot, $size)",
        "read($slot, $size); any:save($file, $tag, $offset); read($slot, $size)",
        "open_as($slot, $file); hop($slot, $offset, $small, 60); any:read($slot, $small)",
        "hop($slot, $offset, $size, 9); any:save($file, $tag, $offset); hop($slot, $offset, $size, 9)",
        "open_as($slot, $file, 'WRONLY CREAT'); write($slot, $tag, $small, 80); write($any, $tag, $small, 80)",
        "open_as($slot, $file, 'WRONLY CREAT'); write($slot, $tag, $size, 5); any:cat($file)"],
    "inherited": [
        "hop('i', $offset, $small, 60); any:read('i', $small)",
        "read('i', $small, $times); any:read('i', $small); read('i', $small)", "os.lseek(fd('i'), $offset, 0)",
        "write('j', $tag, $size, $times); any:write('j', $tag, $small); any:cat('t/g')", "dup('i', $slot)",
        "os.lseek(fd('j'), $offset, 0); any:os.lseek(fd('j'), 0, os.SEEK_CUR)", "any:read('i', $size, $times)"],
    "old files": [
        "open_as($old, OLD, $reading)", "cat(OLD)", "read($old, $size)", "close($old)", "dup($old, $old2, $lowest)",
        "dup2($old, $old2)", "flags($old)", "os.set_blocking(fd($old), $bool)", "os.lseek(fd($old), $offset, $whence)",
        "open_as($old, OLD); lock($old, $range_lock, 'SH')", "cat(OLD); cat(OLD); home:locks_on(OLD)"],
    "names": [
        "os.rename($file, $name); any:stat($file)", "os.link($file, $name)", "os.unlink($name); any:stat($name)",
        "os.symlink($target, $name)", "os.readlink($name)", "stat($name, follow_symlinks=False)", "cat($name)",
        "stat($name); any:save($name, $tag, $size); stat($name)", "os.access($name, os.X_OK)",
        "save('t/new', $tag, $size); os.rename('t/new', $file); any:cat($file)",
        "open_as($slot, $file); any:os.rename($file, $name); stat(fd($slot)); read($slot, $size)"],
    "directories": [
        "os.mkdir($folder)", "os.rmdir($folder)", "os.rename($folder, $folder2)", "sorted(os.listdir($folder))",
        "open_as('d', $folder, 'DIRECTORY ' + $reading); flags('d')", "stat('f', dir_fd=fd('d'))",
        "sorted(os.listdir('t')); any:save($name, $tag, 1); sorted(os.listdir('t'))", "main:delete_some($full)",
        "stat($folder); any:os.rmdir($folder); os.mkdir($folder)", "stat($name); os.mkdir($name)",
        "delete_some($full); any:delete_some($full); delete_rest($full)"],
    "attributes": [
        "os.chmod($file, $mode); any:stat($file)", "os.fchmod(fd($any), $mode)", "main:stat_as_at_home($file)",
        "os.utime(fd($any), (1, $tag)); os.fstat(fd($any)).st_mtime",
        "main:stat($file); any:set_atime($file, $tag); main:stat_as_at_home($file)",
        "main:stat($file); home:toggle_nodump($file); main:stat_as_at_home($file)",
        "home:open_as($slot, $file, 'RDWR'); stat($file); home:aio_append(fd($slot), b'aio'); stat($file)"],
    "locks": [
        "lock($slot, $lock, $lock_mode); any:locks_on($file)", "close($slot); home:locks_on($file)",
        "open_as($slot, $file, $flags); lock($slot, $lock, 'SH')", "cat($file); home:locks_on($file)",
        "dup($slot, $other)", "dup2($slot, $other); home:locks_on($file)"],
    "pipes": [
        "pipe()", "open_as('r', 'fifo', 'RDONLY NONBLOCK'); any:open_fifo_writer()", "close('w'); any:read('r', 9999)",
        "write('w', $tag, $small, $times); any:read('r', $size)", "read('r', $small)",
        "write('w', $tag, $small, 3); any:close('r'); write('w', $tag, $small)"],
    "mappings": [
        "mapped($any)", "cat('shared'); home:store('shared', $tag); cat('shared')", "home:unmap('shared')",
        "open_as('m', 'shared'); home:store('shared', $tag); mapped('m')", "main:stat_as_at_home('shared')",
        "os.pread(fd('m'), 1, 0); home:store('shared', $tag); os.pread(fd('m'), 1, 0)"],
}
VALUES = {
    "slot": "abc", "other": "abc", "any": "aabbccij", "old": "op", "old2": "op", "bool": [False, True],
    "tag": range(250), "small": [1, 7, 40], "size": [1, 4, 4, 100, 100, 4096, 9000, 70_000], "times": [1, 1, 3, 6],
    "offset": [0, 3, 20, 4096, 66_000, 300_000], "whence": [0, 0, 1, 2], "lowest": [0, 0, 5, 500],
    "flags": ["RDONLY", "RDONLY CLOEXEC NONBLOCK", "RDONLY NOFOLLOW", "RDWR", "RDWR CREAT", "WRONLY APPEND",
              "WRONLY CREAT TRUNC", "WRONLY CREAT EXCL", "RDWR APPEND CREAT CLOEXEC"],
    "reading": ["RDONLY", "NONBLOCK", "CLOEXEC"], "status": [0, os.O_APPEND, os.O_NONBLOCK], "mode": [0o644, 0o755],
    "name": ["t/f", "t/g", "t/h", "t/d/f", "t/e/f", "t/d/../h"], "target": ["f", "g", "d/f", "none"],
    "folder": ["t/d", "t/e", "t/d/e"], "folder2": ["t/d", "t/e"], "full": FULL_DIRECTORIES,
    "crowd": [0, 60, 64, 130, 300], "lasting": ["shared", OLD],
    "lock": ["flock", "ofd", "record"], "range_lock": ["ofd", "record"], "lock_mode": ["SH", "EX", "UN"],
}
# Which writers of races.py each of its readers can follow.
COUNTERS = [("write append truncate aio", "read tail fstat seek stat"), ("write append", "read tail"),
            ("pwrite store", "pread open"), ("replace", "open"), ("utime", "mtime"), ("create", "exists exists list")]
ONLY_AT_HOME = ("aio", "store")


class Generator:
    def __init__(self, seed: int) -> None:
        self.chance = chance = random.Random(seed)
        # Any run of consecutive seeds as long as the list has every topic.
        self.topics = sorted({list(TOPICS)[seed % len(TOPICS)], *chance.sample(list(TOPICS), 2)})
        self.file_system = chance.choice(["plain", "plain", "plain", "tmpfs", "ramfs", "overlay"])
        self.peers = ["home", *chance.choice([[], ["thread1", "thread2"]]), *chance.choice([[], ["child"]])]
        self.values = VALUES | {"file": chance.sample(["t/f", "t/g", "t/d/f", "t/big"], 2)}

    def performer(self) -> str:
        return self.chance.choice(["main", self.chance.choice(self.peers)])

    def addressed(self, who: str, step: str) -> str:
        if who == "home" and self.chance.random() < 0.4:
            return f"told_by({self.chance.choice(['marker', 'signal'])!r}, {step!r})"
        return step if who == "main" else f"on({who!r}, {step!r})"

    def phrase(self, text: str) -> Script:
        values = {name: self.chance.choice(self.values[name]) for name in re.findall(r"\$(\w+)", text)}
        performer, steps = self.performer(), []
        for part in re.sub(r"\$(\w+)", lambda match: repr(values[match[1]]), text).split("; "):
            who, step = re.fullmatch(r"(?:(\w+):)?(.*)", part).groups(performer)
            steps.append(self.addressed(self.performer() if who == "any" else who, step))
        return steps

    def counter(self, writer: str) -> str:
        writers, readers = (names.split() for names in self.chance.choice(COUNTERS))
        possible = [name for name in writers if writer == "home" or name not in ONLY_AT_HOME]
        return f"{self.chance.choice(possible)}/{self.chance.choice(readers)}"

    def race(self) -> Script:
        chance = self.chance
        if chance.random() < 0.25:
            reader, reopens = chance.choice(self.peers), chance.random() < 0.5
            flooder = chance.choice(["", *(name for name in self.peers if name != reader)])
            return [f"stream({reader=}, {flooder=}, {reopens=})"]
        writer, reader = chance.sample(["main", *self.peers], 2)
        data, flag, pause_ms = self.counter(writer), self.counter(writer), chance.choice([0.3, 2, 6])
        reopens = chance.choice(["never", "always", "on change"])
        if {writer, reader}.isdisjoint({"home", "child"}) and chance.random() < 0.7:
            flag = "memory/memory"
        return [f"race({writer=}, {reader=}, {data=}, {flag=}, {pause_ms=}, {reopens=})"]

    def event(self) -> Script:
        node = self.chance.choice(["node2", "node3"])
        events = [[Move(node)], [Move(node, overlaps=True)],
                  [Move("home", overlaps=self.chance.random() < 0.5), *self.phrase(self.chance.choice(BASICS)),
                   Move(node)]]
        events += [[f"end({name!r})"] for name in self.peers[1:]]
        if "child" in self.peers:
            events.append([Move(self.chance.choice([node, "home"]), "child")])
        if "mappings" in self.topics:
            events.append(self.phrase("main:seen_through_mapping('shared', $tag)"))
        return ["execute()"] if self.chance.random() < 0.06 else self.chance.choice(events)

    def script(self) -> Script:
        phrases = [self.phrase(self.chance.choice(self.chance.choice([BASICS, *map(TOPICS.get, self.topics)])))
                   for _ in range(PHRASES)]
        script = [step for phrase in phrases for step in phrase]
        # These may fall into the middle of a phrase.
        for steps in [self.race() for _ in range(RACES)] + [self.event() for _ in range(EVENTS)]:
            at = self.chance.randrange(len(script))
            script[at:at] = steps
        opening = [step for slot in "abc" for step in self.phrase(f"main:open_as({slot!r}, $file, $flags)")]
        return [*opening, *script, "on('home', 'tree()')", "tree()"]
