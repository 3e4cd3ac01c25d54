# SPDX-License-Identifier: Apache-2.0
"""An event loop that a pool's thread wakes by an eventfd, as libuv's is. Workers import this."""
import errno
import os
import random
import select
from concurrent.futures import ThreadPoolExecutor


class Loop:
    def __init__(self, flags: int = 0) -> None:
        self.poller, self.pool = select.epoll(), ThreadPoolExecutor(1)
        self.wakeup = os.eventfd(0, os.EFD_NONBLOCK | flags)
        self.input, self.output = os.pipe()
        self.poller.register(self.wakeup, select.EPOLLIN)
        self.poller.register(self.input, select.EPOLLIN)
        self.names = {self.wakeup: "wakeup", self.input: "input"}

    def events(self, timeout: float = 0) -> list[tuple[str, int]]:
        return sorted((self.names[fd], mask) for fd, mask in self.poller.poll(timeout))

    def wake(self, count: int = 1) -> None:
        os.eventfd_write(self.wakeup, count)

    def take(self) -> int:
        return os.eventfd_read(self.wakeup)

    def turn(self) -> list[tuple[str, int]]:
        """Returns the events that come with one task's end."""
        self.pool.submit(self.wake)
        while ("wakeup", select.EPOLLIN) not in (events := self.events(-1)):
            pass
        assert self.take() == 1
        return events

    def spin(self, turns: int = 8) -> "Loop":
        """After a few turns the host answers the loop's calls."""
        for _ in range(turns):
            assert self.turn() == [("wakeup", select.EPOLLIN)]
        return self

    def random_steps(self, seed: int, count: int) -> list[object]:
        """Returns what each step has shown. Most keep the loop going, so that the others find it served."""
        chance, level = random.Random(seed), select.EPOLLIN
        os.set_blocking(self.input, False)
        unusual = [self.wake, self.take, lambda: self.wake(3), lambda: os.write(self.output, b"x"),
                   lambda: self.poller.modify(self.wakeup, level | select.EPOLLET),
                   lambda: self.poller.modify(self.wakeup, level | select.EPOLLONESHOT),
                   lambda: select.select([self.wakeup], [], [], 0)[0] != [], lambda: os.read(self.wakeup, 4),
                   lambda: os.readv(self.wakeup, [bytearray(8)]), lambda: os.close(os.dup(self.wakeup))]
        shown: list[object] = []
        for _ in range(count):
            steps = [self.wake, self.events, self.events, self.take, self.events] * chance.randrange(1, 5)
            steps.insert(chance.randrange(len(steps)), chance.choice(unusual))
            for step in *steps, lambda: os.read(self.input, 9), lambda: self.poller.modify(self.wakeup, level):
                try:
                    shown.append(step())
                except OSError as error:
                    shown.append(errno.errorcode[error.errno or 0])
        return shown
