"""Renews a lock or a lease in the background."""
from __future__ import annotations

import os
import threading
from typing import Any, Callable, Literal, TypeVar

from ._cancel import Scope, current_scope, raise_if_cancelled, shielded
from ._clock import RENEW_SHARE, TRUST_SHARE, WATCH_S, Stopwatch, stopwatch
from ._errors import MoonclaveError, error_of
from ._transport import Transport, path_of

Self = TypeVar("Self")


def release(transport: Transport, module: str, args: dict[str, Any], ttl: float) -> bool:
    """A release may be applied twice, and must work when the caller has no keys left.

    So it has an idempotency key only if the app's `require_key` insists.
    """
    name, limit = module + ".release", min(ttl, 5)

    def send() -> None:
        try:
            transport.ask(path_of("command", name), args, limit, once={}, done_code="not_held")
        except MoonclaveError as error:
            if error.code != "bad_request":
                raise
            transport.command(name, args, limit)

    try:
        shielded(send)
    except MoonclaveError:
        return False
    return True


class Renewed:
    """The base of Lock and Lease, which sends `command` with `args` to renew them.

    A lock is lost as soon as it is unconfirmed, because another program may take it. A lease is
    renewed for as long as the cluster may have it.
    """

    def __init__(
        self, transport: Transport, kind: Literal["lock", "lease"], name: object, *, ttl: float,
        age: Stopwatch, command: str, args: dict[str, Any], send_release: Callable[[], bool],
        on_lost: Callable[[MoonclaveError], Any] | None,
    ):
        self._transport, self._kind, self._name = transport, kind, name
        self._ttl, self._age, self._send_release = ttl, age, send_release
        self._mutex, self._ended, self._pid = threading.Lock(), threading.Event(), os.getpid()
        self._loss: str | None = None
        self._scope = current_scope.get(Scope())
        self._scope.releases.add(self.release)
        threading.Thread(target=shielded, args=(self._renew, command, args), daemon=True).start()
        if on_lost:  # This has its own thread, because a name lookup can delay a renewal for long.
            threading.Thread(target=shielded, args=(self._report, on_lost), daemon=True).start()

    def held(self) -> bool:
        """Returns true until the loss or the release. Once false, it stays false.

        A lock reads the clock, so its answer is correct after a suspension too.
        """
        if os.getpid() != self._pid:  # A forked child would not learn of a release or a loss.
            return False
        if self._transport.is_closed:
            self._end("the client is closed")
        if self._kind == "lock" and self._left() <= 0:
            self._end("its lease was not renewed in time")
        return not self._ended.is_set()

    def sleep(self, seconds: float) -> bool:
        """Waits for so many seconds, or until held() is false. Returns held()."""
        slept = stopwatch()
        while self.held() and slept() < seconds:
            raise_if_cancelled()
            left = self._left() if self._kind == "lock" else WATCH_S
            self._ended.wait(min(seconds - slept(), left, WATCH_S))
        return self.held()

    def release(self) -> bool:
        """Returns whether the cluster has confirmed the release. Otherwise the lease expires."""
        if os.getpid() != self._pid:  # The parent still relies on the lease.
            return False
        self._end(None)
        return self._send_release()

    def __enter__(self: Self) -> Self:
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

    def _loss_error(self) -> MoonclaveError:
        why = self._loss or "it was released, or belongs to the parent process"
        return error_of(self._kind + "_lost", f"the {self._kind} {self._name} is lost: {why}")

    def _report(self, on_lost: Callable[[MoonclaveError], Any]) -> None:
        self.sleep(float("inf"))
        if self._loss:
            on_lost(self._loss_error())

    def _renew(self, command: str, args: dict[str, Any]) -> None:
        transport, ttl, is_lock = self._transport, self._ttl, self._kind == "lock"
        rejected: Stopwatch | None = None
        interval, is_logged = ttl * RENEW_SHARE, False
        while self.sleep(min(interval, 1) if rejected else interval - self._age()):
            age = stopwatch()
            limit = max(self._left(), 0.01) if is_lock else min(max(ttl / 2, 1), transport.timeout)
            try:  # A renewal may be applied twice, so it has no idempotency key.
                transport.ask(path_of("command", command), args, limit, once={})
                if self.held():
                    self._age, rejected, is_logged = age, None, False
            except MoonclaveError as error:
                # A rejection, such as that of a token, may pass. The cluster is running, so the
                # lease expires meanwhile.
                rejected = (rejected or stopwatch()) if error.status else None
                if rejected and (is_lock or error.code == "not_held" or rejected() >= ttl):
                    self._end(str(error))
                if not is_lock and self.held() and not is_logged:
                    is_logged = True
                    transport.log(
                        f"moonclave: still trying to renew the lease {self._name}: {error}"
                    )
