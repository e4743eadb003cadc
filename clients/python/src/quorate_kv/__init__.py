"""The client of Quorate's key-value store."""

from ._client import Client
from ._results import Change, Compacted, Error, Refused, Response, Timeout, Unknown
from ._watch import Watch

__all__ = ["Change", "Client", "Compacted", "Error", "Refused", "Response", "Timeout", "Unknown", "Watch"]
