"""Renews the leases of a client together.

A group has the leases of one module whose lengths differ by less than a factor of two. All are
renewed when the first is due. Other lengths have their own groups, so that a short lease neither
hurries a long one nor waits for its request. A group has one thread that renews, and one that
notices when the program is paused or the client is closed.
"""
from __future__ import annotations

import math
import os
import threading
import time
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING

from ._clock import RENEW_SHARE, WATCH_S, Stopwatch, stopwatch
from ._errors import MoonclaveError
from ._renewal import start_thread
from ._request import path_of
from ._transport import Transport

if TYPE_CHECKING:
    from ._lease import Lease

RENEWALS_MAX = 1000  # the module's limit for the leases of one command
SINGLES_MAX = 64  # so many single renewals of a group are in flight at a time
SINGLY_S = 60  # after this time, a group that renews singly tries a batch again
# A cluster with low limits rejects a batch with one of these codes.
NO_BATCHES = {"too_large", "command_failed"}


def join(transport: Transport, module: str, lease: Lease) -> None:
    """Has a lease renewed until it ends."""
    key = os.getpid(), module, math.floor(math.log2(lease._ttl))  # A fork copies no threads.
    while not transport.lease_groups.setdefault(key, Group(transport, key)).add(lease):
        pass  # That group has just ended.


def due_in(lease: Lease) -> float:
    interval, failed = lease._ttl * RENEW_SHARE, lease._failed
    return min(interval, 1) - failed() if lease._rejected and failed else interval - lease._age()


class Group:
    """The mutex guards `leases`, `first` and `has_ended`."""

    def __init__(self, transport: Transport, key: tuple[int, str, int]):
        self.transport, self.key, self.path = transport, key, path_of("command", key[1] + ".renew")
        # The garbage collector may release a lease on a thread that has the mutex.
        self.mutex, self.has_ended = threading.RLock(), False
        self.leases: set[Lease] = set()
        self.first: Lease | None = None  # the lease that is due next
        self.singly: Stopwatch | None = None  # since the app has rejected a batch
        self.tick = 0.0, stopwatch()  # the result of paused() at the last tick, and the time since

    def add(self, lease: Lease) -> bool:
        """Returns false if the group has ended."""
        with self.mutex:
            if self.has_ended:
                return False
            if not self.first:
                start_thread(self.run)
                start_thread(self.watch)
            if not self.first or due_in(lease) < due_in(self.first):
                self.first = lease
            lease._group, lease._paused = self, self.paused()
            self.leases.add(lease)
            return True

    def remove(self, lease: Lease) -> None:
        with self.mutex:
            self.leases.discard(lease)

    def members(self) -> list[Lease]:
        with self.mutex:
            return list(self.leases)

    def paused(self) -> float:
        """Returns the total time for which watch() has not run, although it was due."""
        total, since = self.tick
        late = since() - WATCH_S
        return total + late if late > WATCH_S else total

    def watch(self) -> None:
        while not self.has_ended:
            time.sleep(WATCH_S)
            self.tick = self.paused(), stopwatch()
            if self.transport.is_closed:
                for lease in self.members():
                    lease.held()

    def run(self) -> None:
        while first := self.find_first():
            while first.held() and (seconds := due_in(first)) > 0:
                time.sleep(min(seconds, WATCH_S))
                first = self.first or first
            if first.held():
                self.renew_all()

    def find_first(self) -> Lease | None:
        """Forgets the leases that have ended, and ends the group with the last of them."""
        with self.mutex:
            self.leases = {lease for lease in self.members() if not lease._ended.is_set()}
            self.first = min(self.members(), key=due_in, default=None)
            if not self.first:
                self.has_ended = True
                del self.transport.lease_groups[self.key]
            return self.first

    def renew_all(self) -> None:
        leases = self.members()
        while len(leases) > 1 and not (self.singly and self.singly() < SINGLY_S):
            if self.renew(leases[:RENEWALS_MAX]):
                del leases[:RENEWALS_MAX]
            else:
                self.singly = stopwatch()
        # Unlike a batch, a single renewal costs too much to send it early.
        leases = [lease for lease in leases if due_in(lease) < lease._ttl * RENEW_SHARE / 4]
        due = deque(sorted(leases, key=due_in))
        threads = []
        with suppress(RuntimeError):  # The program may be unable to start more threads.
            while due and len(threads) + 1 < min(len(leases), SINGLES_MAX):
                threads.append(start_thread(self.renew_singly, due))
        self.renew_singly(due)
        for thread in threads:
            thread.join()

    def renew_singly(self, due: deque[Lease]) -> None:
        while True:
            try:
                lease = due.popleft()
            except IndexError:
                return
            self.renew([lease])

    def renew(self, batch: list[Lease]) -> bool:
        """Sends one request. Returns false if the app does not accept batches."""
        leases = [lease for lease in batch if not lease._ended.is_set()]
        if not leases:
            return True
        is_batch, age, paused = len(leases) > 1, stopwatch(), self.paused()
        args = {"ids": [lease.id for lease in leases]} if is_batch else {"id": leases[0].id}
        limit = min(max(min(lease._ttl for lease in leases) / 2, 1), self.transport.timeout)
        try:  # A renewal may be applied twice, so it needs no idempotency key.
            reply = self.transport.ask(self.path, args, limit, once={})
        except MoonclaveError as error:
            if is_batch and error.code in NO_BATCHES:
                return False
            # A request whose time this program has used up says nothing about the nodes.
            if error.status or self.paused() - paused < limit / 2:
                self.note_failure(leases, error)
            return True
        lost = {one["id"]: one["message"] for one in reply["lost"]} if is_batch else {}
        for lease in leases:
            if lease.id in lost:
                self.lose(lease, "not_held: " + lost[lease.id])
            else:
                lease._age, lease._paused, lease._rejected, lease._failed = age, paused, None, None
        return True

    def lose(self, lease: Lease, why: str) -> None:
        late = self.paused() - lease._paused
        if late >= lease._ttl * RENEW_SHARE:
            why += f"; this program was paused or too busy for {late:.1f} s since the last renewal"
        lease._end(why)

    def note_failure(self, leases: list[Lease], error: MoonclaveError) -> None:
        """A rejection, such as that of a token, may pass. Meanwhile the leases expire."""
        now, news = stopwatch(), []
        for lease in leases:
            lease._rejected = (lease._rejected or now) if error.status else None
            if error.code == "not_held" or lease._rejected and lease._rejected() >= lease._ttl:
                self.lose(lease, str(error))
            if lease.held() and not lease._failed:
                news.append(lease.id)
            lease._failed = now
        if news:
            what = f"{len(news)} leases" if len(news) > 1 else f"the lease {news[0]}"
            with suppress(Exception):  # A faulty log function must not end the renewals.
                self.transport.log(f"moonclave: still trying to renew {what}: {error}")
