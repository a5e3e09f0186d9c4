"""A client for Moonclave. Start with connect(); `moonclave help clients` has the details."""
from ._cancel import to_thread
from ._client import Client, connect
from ._errors import GatherError, MoonclaveError
from ._follow import Updates
from ._lease import Lease
from ._lock import Lock
from ._worker import Call, Rejection, Worker

__all__ = [
    "Call", "Client", "GatherError", "Lease", "Lock", "MoonclaveError", "Rejection", "Updates",
    "Worker", "connect", "to_thread",
]
