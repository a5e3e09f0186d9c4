"""A lock of the module moonclave.locks, whose lease is renewed in the background."""
from __future__ import annotations

from typing import Any, Callable

from ._clock import RENEW_SHARE, Stopwatch, stopwatch
from ._errors import MoonclaveError, error_of
from ._follow import checked
from ._renewal import Renewed, release, start_thread
from ._request import path_of
from ._transport import Transport


def unlock(transport: Transport, module: str, args: dict[str, Any]) -> bool:
    lease = {"name": args["name"], "owner": args["owner"]}
    return release(transport, module, lease, args["ttl_ms"] / 1000)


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
                    unlock(transport, module, args)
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


class Lock(Renewed):
    """A lock that Client.lock has acquired. A `with` statement releases it at its end.

    `token` is the fencing token, which is higher than that of every earlier holder.
    """

    def __init__(
        self, transport: Transport, module: str, args: dict[str, Any], wait: float,
        on_lost: Callable[[MoonclaveError], Any] | None,
    ):
        self.owner: str = args["owner"]
        self.token, age = acquire(transport, module, args, wait)
        super().__init__(
            transport, "lock", args["name"], ttl=args["ttl_ms"] / 1000, age=age, on_lost=on_lost,
            send_release=lambda: unlock(transport, module, args),
        )
        try:
            start_thread(self._renew, module + ".acquire", {**args, "token": self.token})
            if on_lost:  # This has its own thread, because a name lookup can delay a renewal.
                start_thread(self.sleep, float("inf"))
        except BaseException:  # The caller will not get the lock, so nobody else could release it.
            self.release()
            raise

    def _renew(self, command: str, args: dict[str, Any]) -> None:
        while self.sleep(self._ttl * RENEW_SHARE - self._age()):
            age, limit = stopwatch(), max(self._left(), 0.01)
            try:  # A renewal may be applied twice, so it needs no idempotency key.
                self._transport.ask(path_of("command", command), args, limit, once={})
                if self.held():
                    self._age = age
            except MoonclaveError as error:
                if error.status:
                    self._end(str(error))
