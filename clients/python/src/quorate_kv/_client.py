"""The operations of the store."""

import base64
import json
import os
import ssl
from collections.abc import Sequence
from typing import Self
from urllib.parse import quote

from ._members import Members
from ._requests import Options, Requests
from ._results import Response, response_of
from ._watch import Watch


def _bytes(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else value


def _path(key: str) -> str:
    return f"/v1/kv/{quote(key, safe='')}"


class Client:
    """A client that threads may share. It connects at its first request, and fails over between the endpoints.

    Each call takes `timeout` in seconds (default 5), or `blocking=True` to wait without one. With `consistent=False`,
    one member is enough: a read may be stale, and a write may be queued. A call raises `Timeout`, `Unknown` or
    `Refused`.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        token: str | None = None,
        login: tuple[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        """`login` is a user's name and password. `tls` defaults to the system's trust store."""
        self._requests = Requests(Members(endpoints, tls, token, login))

    @classmethod
    def from_env(cls) -> Self:
        """Reads etcdctl's variables, which `quorate-agent kv user add` prints and the Secret of a `KvUser` holds."""
        endpoints, user, password, ca, certificate, key = (
            os.environ.get(f"ETCDCTL_{name}") or None
            for name in ("ENDPOINTS", "USER", "PASSWORD", "CACERT", "CERT", "KEY")
        )
        if not endpoints:
            raise ValueError("ETCDCTL_ENDPOINTS is not set")
        tls = ssl.create_default_context(cafile=ca)
        if certificate:
            tls.load_cert_chain(certificate, key)
        if user and not password:
            user, _, password = user.partition(":")
        return cls(endpoints.split(","), login=(user, password or "") if user else None, tls=tls)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the idle connections."""
        for member in self._requests.members.all:
            member.close()

    def get(
        self, key: str, *, consistent: bool = True, blocking: bool = False, timeout: float | None = None
    ) -> Response:
        """Reads a key. `valid` is false if it is absent."""
        return response_of(self._requests.read(_path(key), {}, Options(consistent, blocking, timeout)).body)

    def set(
        self,
        key: str,
        value: str | bytes,
        *,
        consistent: bool = True,
        blocking: bool = False,
        timeout: float | None = None,
    ) -> Response:
        """Stores a value."""
        options = Options(consistent, blocking, timeout)
        return response_of(self._requests.write("PUT", _path(key), {}, _bytes(value), options).body)

    def swap(
        self,
        key: str,
        old: str | bytes,
        new: str | bytes,
        *,
        consistent: bool = True,
        blocking: bool = False,
        timeout: float | None = None,
    ) -> Response:
        """Stores `new` if the key has `old`, which if empty also matches an absent key. It always needs a quorum.

        If the key has another value, `valid` is false, and `value` is that one.
        """
        old_text, new_text = (base64.b64encode(_bytes(value)).decode() for value in (old, new))
        body = json.dumps({"oldValue": old_text, "newValue": new_text, "encoding": "base64"}).encode()
        options = Options(consistent, blocking, timeout)
        return response_of(self._requests.write("POST", f"{_path(key)}/swap", {}, body, options).body)

    def get_last_log(
        self,
        server: str,
        log: str | bytes,
        *,
        file: str | None = None,
        timestamps: bool = False,
        offset: int | None = None,
        consistent: bool = True,
        blocking: bool = False,
        timeout: float | None = None,
    ) -> Response:
        """Returns those whole lines of a copy of a log that no caller has received. It always needs a quorum.

        The copy's position is a `file`'s identity and the `offset` in bytes, or else its lines' `timestamps` and, as
        `offset`, the number of earlier lines with its first timestamp. Without a position, `valid` is false unless the
        copy continues the known log.
        """
        given = {"file": file, "timestamps": str(timestamps).lower(), "offset": offset, "wholeLines": "true"}
        query: dict[str, str | int] = {name: value for name, value in given.items() if value is not None}
        path, options = f"/v1/logs/{quote(server, safe='')}/extract", Options(consistent, blocking, timeout)
        return response_of(self._requests.write("POST", path, query, _bytes(log), options).body)

    def watch(self, prefix: str, *, exact: bool = False, from_revision: int | None = None) -> Watch:
        """Watches the keys with a prefix, or with `exact` one key. By default, it begins with the next change."""
        return Watch(self._requests, prefix, exact, from_revision)
