"""A lock of the module moonclave.locks, whose lease is renewed in the background."""
from __future__ import annotations

import os
import threading
from typing import Any, Callable

from ._cancel import Scope, current_scope, raise_if_cancelled, shielded
from ._clock import RENEW_SHARE, TRUST_SHARE, WATCH_S, Stopwatch, stopwatch
from ._errors import MoonclaveError, error_of
from ._follow import checked
from ._transport import Transport


def release(transport: Transport, module: str, args: dict[str, Any]) -> bool:
    lease = {"name": args["name"], "owner": args["owner"]}
    try:
        return shielded(transport.command, module + ".release", lease, min(args["ttl_ms"] / 1000, 5))
    except MoonclaveError:
        return False


def acquire(
    transport: Transport, module: str, args: dict[str, Any], wait: float
) -> tuple[int, Stopwatch]:
    """Waits for a lock. Returns its token, and the age of its lease."""
    waited, name = stopwatch(), args["name"]
    while True:
        try:
            for _ in range(2):  # After a slow failover, the second request renews the lease.
                age = stopwatch()  # The lease cannot begin before its request is sent.
                token = transport.command(module + ".acquire", args)["token"]
                if age() < args["ttl_ms"] / 2000:
                    return token, age
            raise error_of("timeout", "acquiring the lock took more than half of its ttl")
        except MoonclaveError as error:
            if waited() >= wait or transport.why_ended() or error.status and error.code != "held":
                if error.code in ("timeout", "cancelled"):  # The lock may have been granted.
                    release(transport, module, args)
                transport.raise_if_ended()
                raise
            if not error.status:
                transport.log(f"moonclave: still trying to acquire {name}: {error}")
                continue
        holder: dict[str, Any] = {"tag": ""}
        while checked(holder).get("result", True) and waited() < wait:
            holder = transport.poll(
                module + ".holder", {"name": name}, holder["tag"], lambda: wait - waited()
            )


class Lock:
    """A lock that Client.lock has acquired. A `with` statement releases it at its end.

    `token` is the fencing token, which is higher than that of every earlier holder.
    """

    def __init__(
        self, transport: Transport, module: str, args: dict[str, Any], wait: float,
        on_lost: Callable[[MoonclaveError], Any] | None,
    ):
        self.owner: str = args["owner"]
        self.token, self._age = acquire(transport, module, args, wait)
        self._transport, self._module, self._args = transport, module, args
        self._ttl, self._mutex = args["ttl_ms"] / 1000, threading.Lock()
        self._ended, self._pid = threading.Event(), os.getpid()
        self._loss: str | None = None
        self._scope = current_scope.get(Scope())
        self._scope.releases.add(self.release)
        threading.Thread(target=shielded, args=(self._renew,), daemon=True).start()
        if on_lost:  # This has its own thread, because a name lookup can delay a renewal for long.
            threading.Thread(target=shielded, args=(self._report, on_lost), daemon=True).start()

    def held(self) -> bool:
        """Reads the clock, so it is correct after a suspension too. Once false, it stays false."""
        if os.getpid() != self._pid:  # A forked child would not learn of a release or a loss.
            return False
        if self._transport.is_closed:
            self._end("the client is closed")
        if self._left() <= 0:
            self._end("its lease was not renewed in time")
        return not self._ended.is_set()

    def sleep(self, seconds: float) -> bool:
        """Waits for so many seconds, or until the lock is lost. Returns held()."""
        slept = stopwatch()
        while self.held() and slept() < seconds:
            raise_if_cancelled()
            self._ended.wait(min(seconds - slept(), self._left(), WATCH_S))
        return self.held()

    def release(self) -> bool:
        """Returns whether the cluster has confirmed the release. Otherwise the lease expires."""
        if os.getpid() != self._pid:  # The parent still relies on the lock.
            return False
        self._end(None)
        return release(self._transport, self._module, self._args)

    def __enter__(self) -> Lock:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def _left(self) -> float:
        return self._ttl * TRUST_SHARE - self._age()

    def _end(self, loss: str | None) -> None:
        with self._mutex:
            if not self._ended.is_set():
                self._loss = loss
                self._ended.set()
                self._scope.releases.discard(self.release)

    def _report(self, on_lost: Callable[[MoonclaveError], Any]) -> None:
        self.sleep(float("inf"))
        if self._loss:
            on_lost(error_of("lock_lost", f"the lock {self._args['name']} is lost: {self._loss}"))

    def _renew(self) -> None:
        args = {**self._args, "token": self.token}
        while self.sleep(self._ttl * RENEW_SHARE - self._age()):
            age = stopwatch()
            try:
                self._transport.command(self._module + ".acquire", args, max(self._left(), 0.01))
                if self.held():
                    self._age = age
            except MoonclaveError as error:
                if error.status:
                    self._end(str(error))
