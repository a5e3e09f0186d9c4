"""A lease of the module moonclave.leases, which is renewed in the background."""
from __future__ import annotations

import math
from typing import Any, Callable

from ._clock import Stopwatch, stopwatch
from ._errors import MoonclaveError
from ._group import Group, join
from ._renewal import Renewed, release
from ._transport import Transport


class Lease(Renewed):
    """A lease that Client.lease has taken. A `with` statement releases it at its end."""

    _group: Group | None = None

    def __init__(
        self, transport: Transport, module: str, ttl: float, values: dict[str, Any],
        on_lost: Callable[[MoonclaveError], Any] | None,
    ):
        age, grant = stopwatch(), {"ttl_ms": math.ceil(ttl * 1000), "values": values}
        self.id: int = transport.command(module + ".grant", grant, urgent=ttl)["id"]
        self._module, args = module, {"id": self.id}
        super().__init__(
            transport, "lease", self.id, ttl=ttl, age=age, on_lost=on_lost,
            send_release=lambda: release(transport, module, args, ttl),
        )
        # These belong to the lease's group, and describe the time since the last renewal.
        self._rejected: Stopwatch | None = None  # since the first of a series of rejections
        self._failed: Stopwatch | None = None  # since the last failure
        self._paused = 0.0  # the group's `paused` at that renewal
        join(transport, module, self)

    def confirmed(self) -> bool:
        """Returns true if the lease is held and cannot have expired. It can become true again."""
        return self.held() and self._left() > 0

    def put(self, name: str, value: Any) -> None:
        """Sets a value that ends with the lease.

        Raises "lease_lost" if the lease has ended, and "held" if another caller has the name.
        """
        self._change("put", name=name, value=value)

    def delete(self, name: str) -> None:
        """Deletes a value of the lease. Raises "lease_lost" if held() is false."""
        self._change("delete", name=name)

    def _end(self, loss: str | None) -> None:
        super()._end(loss)
        if self._group:
            self._group.remove(self)

    def _change(self, verb: str, **args: Any) -> None:
        if not self.held():
            raise self._loss_error()
        try:
            self._transport.command(f"{self._module}.{verb}", {"lease": self.id, **args})
        except MoonclaveError as error:
            if error.code != "not_held":
                raise
            self._end(str(error))
            raise self._loss_error() from error
