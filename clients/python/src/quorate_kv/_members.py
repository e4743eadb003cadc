"""Connections to the members, and the login."""

import json
import os
import selectors
import ssl
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

from ._results import Refused

CONNECT_SECONDS = 1.0
IDLE_CONNECTIONS_MAX = 16


class NotSent(Exception):
    """The request has not reached the member."""


@dataclass
class Reply:
    status: int
    body: dict[str, Any]
    stream: tuple[HTTPConnection, HTTPResponse] | None = None

    @property
    def message(self) -> str:
        return str(self.body.get("error") or self.body.get("message") or f"the response has status {self.status}")


class Member:
    """One endpoint with its idle connections."""

    def __init__(self, endpoint: str, tls: ssl.SSLContext | None) -> None:
        self._url, self._tls = urlsplit(endpoint.strip()), tls
        if self._url.scheme not in ("http", "https") or not self._url.netloc:
            raise ValueError(f"the endpoint {endpoint!r} is not an http:// or https:// URL")
        self._idle: deque[tuple[int, HTTPConnection]] = deque()

    def _connection(self) -> HTTPConnection:
        while True:
            try:
                process, connection = self._idle.pop()
            except IndexError:
                break
            # A request on a connection that the member has closed would be in doubt without need.
            with selectors.DefaultSelector() as selector:
                selector.register(connection.sock, selectors.EVENT_READ)
                if process == os.getpid() and not selector.select(0):
                    return connection
            connection.close()
        if self._url.scheme == "https":
            connection = HTTPSConnection(self._url.netloc, timeout=CONNECT_SECONDS, context=self._tls)
        else:
            connection = HTTPConnection(self._url.netloc, timeout=CONNECT_SECONDS)
        try:
            connection.connect()
        except OSError as error:
            raise NotSent(f"{self._url.netloc}: {error}") from error
        return connection

    def send(self, method: str, path: str, body: bytes, headers: dict[str, str], patience: float) -> Reply:
        """Raises `NotSent`, or `OSError` if the member may have received the request."""
        connection = self._connection()
        try:
            connection.sock.settimeout(patience)
            connection.request(method, path, None if method == "GET" else body, headers)
            response = connection.getresponse()
            if response.getheader("Content-Type") == "text/event-stream":
                return Reply(response.status, {}, (connection, response))
            reply = Reply(response.status, json.loads(response.read()))
        except (OSError, HTTPException, ValueError) as error:
            connection.close()
            raise OSError(f"{self._url.netloc} gave no response of a store: {error!r}") from error
        if connection.sock and len(self._idle) < IDLE_CONNECTIONS_MAX:
            self._idle.append((os.getpid(), connection))
        else:
            connection.close()
        return reply

    def close(self) -> None:
        while self._idle:
            self._idle.pop()[1].close()


class Members:
    """Sends each request to the member that has last worked."""

    def __init__(
        self, endpoints: Sequence[str], tls: ssl.SSLContext | None, token: str | None, login: tuple[str, str] | None
    ) -> None:
        if not endpoints or isinstance(endpoints, str):
            raise ValueError("the endpoints must be a list of at least one URL")
        self.all = [Member(endpoint, tls) for endpoint in endpoints]
        self.preferred = self.all[0]
        self._token, self._login = token, login

    def pass_over(self, failed: Member) -> None:
        if self.preferred is failed:
            self.preferred = self.all[(self.all.index(failed) + 1) % len(self.all)]

    def send(self, to: Member, method: str, path: str, body: bytes, headers: dict[str, str], patience: float) -> Reply:
        """Like `Member.send`. It logs in first, and again if the token has expired."""

        def send_with(token: str | None) -> Reply:
            authorization = {"Authorization": f"Bearer {token}"} if token else {}
            return to.send(method, path, body, headers | authorization, patience)

        if not self._login:
            return send_with(self._token)
        if self._token and (reply := send_with(self._token)).status != 401:
            return reply
        name, password = self._login
        login = json.dumps({"name": name, "password": password}).encode()
        try:
            reply = to.send("POST", "/v3/auth/authenticate", login, {}, patience)
        except OSError as error:
            raise NotSent(str(error)) from error
        if reply.status >= 500:
            raise NotSent(reply.message)
        if reply.status != 200:
            raise Refused(reply.status, reply.message)
        self._token = reply.body["token"]
        return send_with(self._token)
