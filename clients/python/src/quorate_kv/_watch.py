"""A watch that continues at another member."""

import contextlib
import json
import socket
from collections import deque
from http.client import HTTPConnection, HTTPException, HTTPResponse
from typing import Self
from urllib.parse import quote

from ._requests import Options, Requests
from ._results import Change, Compacted, Refused, decoded

IDLE_SECONDS = 40.0
"""A member sends something every 15 seconds. A stream that is silent for this long has broken."""
RESUME_SECONDS = 60.0
"""How long a watch looks for another member."""


class Watch:
    """An iterator that yields each change once, in revision order. After a `Timeout`, it can be iterated again."""

    def __init__(self, requests: Requests, prefix: str, exact: bool, from_revision: int | None) -> None:
        self._requests, self._path, self._exact = requests, f"/v1/watch/{quote(prefix, safe='')}", exact
        self._next = from_revision
        self._changes: deque[Change] = deque()
        self._stream: tuple[HTTPConnection, HTTPResponse] | None = None
        self._is_closed = False
        # The first event says where the watch begins. Without that, it could not resume.
        self._receive(Options())
        while self._next is None:
            self._receive(Options())

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        while not self._is_closed:
            if self._changes:
                return self._changes.popleft()
            try:
                self._receive(Options(timeout=RESUME_SECONDS))
            except BaseException:
                # An exception from a signal handler can interrupt a revision, which must then be received again.
                self._disconnect()
                raise
        self._disconnect()
        raise StopIteration

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
        self._disconnect()

    def close(self) -> None:
        """Ends the iteration, also from another thread."""
        self._is_closed, stream = True, self._stream
        if stream and stream[0].sock:
            with contextlib.suppress(OSError):
                stream[0].sock.shutdown(socket.SHUT_RDWR)

    def _disconnect(self) -> None:
        stream, self._stream = self._stream, None
        if stream:
            stream[0].close()

    def _receive(self, options: Options) -> None:
        """Receives one whole revision, or nothing if the stream breaks."""
        if self._stream is None:
            query: dict[str, str | int] = {"exact": str(self._exact).lower()}
            if self._next is not None:
                query["from"] = self._next
            self._stream = self._requests.read(self._path, query, options).stream
            if self._stream is None:
                raise Refused(200, "the endpoint sends no stream of events")
            if self._stream[0].sock:
                self._stream[0].sock.settimeout(IDLE_SECONDS)
        changes: list[Change] = []
        fields: dict[str, str] = {}
        with contextlib.suppress(OSError, HTTPException):
            while (line := self._stream[1].readline()).endswith(b"\n"):
                name, _, content = line[:-1].decode().partition(": ")
                if line != b"\n":
                    fields[name] = content
                    continue
                if "event" in fields:
                    changes.append(self._change(fields["event"], fields["data"]))
                # Only the last event of a revision has an ID.
                if "id" in fields:
                    self._changes.extend(changes)
                    self._next = int(fields["id"]) + 1
                    return
                fields = {}
        self._disconnect()
        self._requests.members.pass_over(self._requests.members.preferred)

    def _change(self, event: str, text: str) -> Change:
        data = json.loads(text)
        if event == "compacted":
            raise Compacted(f"the oldest revision that the store still has is {data['oldest']}")
        if event == "refused":
            raise Refused(data["status"], data["error"])
        key = decoded(data["key"], data.get("keyEncoding")).decode(errors="surrogateescape")
        return Change(key, decoded(data["value"], data.get("encoding")) if event == "put" else None, data["revision"])
