"""What a call returns or raises."""

import base64
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Response:
    """The store's response. `valid` is false if the key is absent, or a comparison has failed."""

    valid: bool
    value: bytes
    revision: int | None
    queued: bool
    """Whether this is an offline write on one member's disk, which a quorum commits later."""
    gap: bool
    """Whether lines before this copy of a log may not have been extracted."""
    reason: str | None
    """Why no lines were extracted from this copy of a log."""


@dataclass(frozen=True)
class Change:
    """A put, or a deletion if `value` is `None`. Bytes of a key that are not UTF-8 become surrogate escapes."""

    key: str
    value: bytes | None
    revision: int


class Error(Exception):
    """The base of this package's exceptions."""


class Timeout(Error):
    """No quorum responded in time. A write was not applied, and never will be."""


class Unknown(Error):
    """A write may or may not be applied, because no member could tell in time."""


class Refused(Error):
    """The store has refused the request, which changed nothing."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(status, message)
        self.status = status

    def __str__(self) -> str:
        return f"{self.args[1]} (status {self.status})"


class Compacted(Error):
    """The store no longer has the changes that a watch needs. Read the keys again, and start a new watch."""


def decoded(text: str, encoding: str | None) -> bytes:
    return base64.b64decode(text) if encoding else text.encode()


def response_of(answer: dict[str, Any]) -> Response:
    return Response(
        valid=answer["valid"],
        value=decoded(answer["value"], answer.get("encoding")),
        revision=answer.get("revision"),
        queued=answer.get("remembered", False),
        gap=answer.get("gap", False),
        reason=answer.get("reason"),
    )
