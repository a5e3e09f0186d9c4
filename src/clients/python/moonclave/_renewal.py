"""What a lock and a lease have in common: they are held until they are released or lost."""
from __future__ import annotations

import os
import threading
from contextlib import suppress
from typing import Any, Callable, Literal, TypeVar

from ._cancel import Scope, current_scope, raise_if_cancelled, shielded
from ._clock import TRUST_SHARE, WATCH_S, Stopwatch, stopwatch
from ._errors import MoonclaveError, error_of
from ._request import path_of
from ._transport import Transport

Self = TypeVar("Self", bound="Renewed")


def start_thread(function: Callable[..., Any], *args: Any) -> threading.Thread:
    thread = threading.Thread(target=shielded, args=(function, *args), daemon=True)
    thread.start()
    return thread


def release(transport: Transport, module: str, args: dict[str, Any], ttl: float) -> bool:
    """A release may be applied twice, and must work when the caller has no keys left.

    So it has an idempotency key only if the app's `require_key` insists.
    """
    name, limit = module + ".release", min(ttl, 5)

    def send() -> None:
        transport.ask(path_of("command", name), args, limit, once={}, done_code="not_held")

    try:
        shielded(send)
    except MoonclaveError:
        return False
    return True


class Renewed:
    """The base of Lock and Lease, which start their own renewals.

    A lock is lost as soon as it is unconfirmed, because another program may take it. A lease is
    renewed for as long as the cluster may have it.
    """

    def __init__(
        self, transport: Transport, kind: Literal["lock", "lease"], name: object, *, ttl: float,
        age: Stopwatch, send_release: Callable[[], bool],
        on_lost: Callable[[MoonclaveError], Any] | None,
    ):
        self._transport, self._kind, self._name = transport, kind, name
        self._ttl, self._age, self._send_release = ttl, age, send_release
        self._mutex, self._ended, self._pid = threading.Lock(), threading.Event(), os.getpid()
        self._loss: str | None = None
        self._on_lost = on_lost
        self._scope = current_scope.get(Scope())
        self._scope.releases.add(self.release)

    def held(self) -> bool:
        """Returns true until the loss or the release. Once false, it stays false.

        A lock reads the clock, so its result is correct after a suspension too.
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
        # The loss of a lease sets the event. A lock's loss and a cancellation must be looked for.
        step = WATCH_S if self._kind == "lock" or current_scope.get(None) else 1
        while self.held() and slept() < seconds:
            raise_if_cancelled()
            left = self._left() if self._kind == "lock" else step
            self._ended.wait(min(seconds - slept(), left, step))
        return self.held()

    def release(self) -> bool:
        """Returns whether the cluster has confirmed the release. Otherwise the lease expires."""
        if os.getpid() != self._pid:  # The parent still relies on the lease.
            return False
        self._end(None)
        return self._send_release()

    def __enter__(self: Self) -> Self:
        """Raises "lock_lost" or "lease_lost" if held() is false."""
        if not self.held():
            raise self._loss_error()
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def _left(self) -> float:
        return self._ttl * TRUST_SHARE - self._age()

    def _end(self, loss: str | None) -> None:
        with self._mutex:
            if self._ended.is_set():
                return
            self._loss = loss
            self._ended.set()
            self._scope.releases.discard(self.release)
        if loss and self._on_lost:
            try:
                start_thread(self._on_lost, self._loss_error())
            except RuntimeError:  # No more threads can start, and other leases depend on this one.
                with suppress(Exception):
                    self._on_lost(self._loss_error())

    def _loss_error(self) -> MoonclaveError:
        why = self._loss or "it was released, or belongs to the parent process"
        return error_of(self._kind + "_lost", f"the {self._kind} {self._name} is lost: {why}")
