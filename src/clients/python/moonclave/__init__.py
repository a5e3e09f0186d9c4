"""A client for Moonclave. Start with connect(); `moonclave help clients` has the details."""
from ._client import Client, connect
from ._lock import Lock
from ._transport import MoonclaveError
from ._worker import Call, Rejection, Worker

__all__ = ["Call", "Client", "Lock", "MoonclaveError", "Rejection", "Worker", "connect"]
