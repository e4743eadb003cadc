"""Sends a request to one member after another, until its outcome is certain."""

import math
import os
import threading
import time
import uuid
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode

from ._members import Members, NotSent, Reply
from ._results import Compacted, Refused, Timeout, Unknown

TIMEOUT_SECONDS = 5.0
"""The default, which outlasts an election."""
GRACE_SECONDS = 2.0
"""How long a member may be silent beyond a request's timeout."""
SETTLE_SECONDS = 10.0
"""How long after its timeout the client tries to learn whether a write was applied."""
BLOCKING_SECONDS = 30.0
"""How long a member may be silent before a blocking request goes to the next one."""
PAUSE_SECONDS = 0.05
"""The pause after all members have failed."""


@dataclass(frozen=True)
class Options:
    consistent: bool = True
    blocking: bool = False
    timeout: float | None = None


@dataclass
class Session:
    """The store applies each sequence number of a session at most once."""

    id: int
    process: int = field(default_factory=os.getpid)
    last: int = 0
    in_flight: set[int] = field(default_factory=set)


class Requests:
    def __init__(self, members: Members) -> None:
        self.members = members
        self._session: Session | None = None
        self._numbering, self._opening = threading.Lock(), threading.Lock()

    def read(self, path: str, query: dict[str, str | int], options: Options) -> Reply:
        return self._send("GET", path, query, b"", {}, options, _deadline(options), is_write=False)

    def write(self, method: str, path: str, query: dict[str, str | int], body: bytes, options: Options) -> Reply:
        deadline = _deadline(options)
        while True:
            # Opening a session needs a quorum.
            session = self._open_session(options, deadline) if options.consistent else self._own_session()
            if session is None:
                key = {"Idempotency-Key": str(uuid.uuid4())}
                reply = self._send(method, path, query, body, key, options, deadline, is_write=True)
            else:
                with self._numbering:
                    seq = session.last = session.last + 1
                    session.in_flight.add(seq)
                    numbered = query | {"session": session.id, "seq": seq, "floor": min(session.in_flight)}
                try:
                    reply = self._send(method, path, numbered, body, {}, options, deadline, is_write=True)
                finally:
                    with self._numbering:
                        session.in_flight.remove(seq)
            if reply.status < 300:
                return reply
            if reply.status == 410 and self._session is session:
                self._session = None
            if time.monotonic() >= deadline:
                raise Timeout("no quorum responded in time: the write was not applied, and never will be")
            time.sleep(PAUSE_SECONDS)

    def _own_session(self) -> Session | None:
        # A forked process would repeat its parent's numbers, and the store would skip its writes as retries.
        session = self._session
        return session if session and session.process == os.getpid() else None

    def _open_session(self, options: Options, deadline: float) -> Session:
        if session := self._own_session():
            return session
        if not self._opening.acquire(timeout=min(max(deadline - time.monotonic(), 0), threading.TIMEOUT_MAX)):
            raise Timeout("no quorum opened a session in time")
        try:
            session = self._own_session()
            if session is None:
                reply = self._send("POST", "/v1/sessions", {}, b"", {}, options, deadline, is_write=False)
                session = self._session = Session(reply.body["session"])
            return session
        finally:
            self._opening.release()

    def _send(
        self,
        method: str,
        path: str,
        query: dict[str, str | int],
        body: bytes,
        headers: dict[str, str],
        options: Options,
        deadline: float,
        is_write: bool,
    ) -> Reply:
        """For a write, a status of 410 or 504 means that it was not applied, and needs a new request ID."""
        in_doubt, failures = False, 0
        while True:
            member, left = self.members.preferred, max(deadline - time.monotonic(), 0)
            terms = dict(query)
            if options.blocking:
                terms["blocking"] = "true"
            elif options.consistent or options.timeout is not None:
                # Without any time left, a member cancels a write unless it has been applied.
                terms["timeoutMs"] = max(int(left * 1000), 1)
            if not options.consistent:
                terms["consistent"] = "false"
            if is_write and not in_doubt:
                terms["first"] = "true"
            patience = BLOCKING_SECONDS if options.blocking else left + GRACE_SECONDS
            url = f"{path}?{urlencode(terms, quote_via=quote)}"
            try:
                reply = self.members.send(member, method, url, body, headers, patience)
                if reply.status < 300:
                    return reply
                if is_write and (reply.body.get("write") == "never" or (reply.status == 410 and not in_doubt)):
                    self.members.pass_over(member)
                    return reply
                if "oldest" in reply.body:
                    raise Compacted(reply.message)
                if reply.status not in (502, 503, 504):
                    raise Refused(reply.status, reply.message)
                in_doubt, problem = in_doubt or (is_write and reply.status != 503), reply.message
            except NotSent as error:
                problem = str(error)
            except OSError as error:
                in_doubt, problem = is_write, str(error)
            except Refused as refusal:
                if in_doubt:
                    raise Unknown(f"the write may have been applied before its retry failed: {refusal}") from refusal
                raise
            self.members.pass_over(member)
            failures += 1
            if in_doubt and time.monotonic() >= deadline + SETTLE_SECONDS:
                raise Unknown(f"the write may or may not be applied; last error: {problem}")
            if not in_doubt and time.monotonic() >= deadline:
                raise Timeout(f"no member served the request in time; last error: {problem}")
            if failures % len(self.members.all) == 0:
                time.sleep(PAUSE_SECONDS)


def _deadline(options: Options) -> float:
    if options.blocking and options.timeout is not None:
        raise ValueError("a blocking request has no timeout")
    timeout = TIMEOUT_SECONDS if options.timeout is None else options.timeout
    return math.inf if options.blocking else time.monotonic() + timeout
