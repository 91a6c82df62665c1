"""How the processes of a host reach the *owner* of a service's stored requests: the gateway that writes their records.

They ask on a Unix socket, with one connection for each question. A question is a line of JSON. A reply has its size in
a line, then a line of JSON, and perhaps a piece of an answer.

The owner also keeps its counts in a file, for the balancer's reports.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import field, replace
from enum import StrEnum, auto
from pathlib import Path
from typing import Annotated

from quaestor_actors.core.service_report import StoredCounts
from quaestor_actors.core.stored_requests import Outcome, Step, StoredRequest, make_tag
from quaestor_actors.util import records
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import NOT_STORED

TIMEOUT_S = 10.0
HAND_OVER_S = 3.0
"""Within so long, a gateway has taken over from one that was replaced or killed."""
MAX_QUESTION_BYTES = 3_000_000
"""Enough for the names of all waiting requests, and for the checksums of 300 GB."""


class Verb(StrEnum):
    SHOW = auto()
    """Describe the request with a `secret`, tell the places of those with `names`, or wait for changes `since`."""
    READ = auto()
    DELETE = auto()
    CLAIM = auto()
    """Find the request with a key. If there is none, note which host is about to accept one."""
    ADMIT = auto()
    """Tell what ACCEPT would do."""
    ACCEPT = auto()
    ADVANCE = auto()
    HAND_OVER = auto()


OF_OTHER_HOSTS = Verb.SHOW, Verb.READ, Verb.DELETE, Verb.CLAIM
"""Only the secret of a location, or the digest of the whole request, gets them more than names and places."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Question:
    verb: Verb
    secret: str = ""
    names: tuple[str, ...] = ()
    since: int | None = None
    """The `version` of an earlier reply."""
    offset: int = 0
    key: str = ""
    proof: str = ""
    first_proof: str = ""
    """For a request that 0.6.0 has stored."""
    claim: str = ""
    """A random text. For ACCEPT, the one with which this host has answered a CLAIM that had none."""
    request: StoredRequest | None = None
    name: str = ""
    step: Step | None = None
    outcome: Outcome | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Reply:
    request: StoredRequest | None = None
    expires_at: float | None = None
    places: dict[str, int] = field(default_factory=dict)
    """It lacks the requests that are not in the queue."""
    version: int = 0
    """It counts the changes of the owner's requests."""
    changed: tuple[str, ...] | None = None
    """The names of the requests that have changed. With None, any may have."""
    claim: str = ""
    """The last for the key."""
    is_async: bool = False
    """For CLAIM: whether the owner accepts new requests."""
    lack: Outcome | None = None
    """With what ACCEPT would refuse a new request."""
    is_taken: bool = False
    """Whether the step of ADVANCE has fitted the request's state."""
    refusal: Outcome | None = None
    data: Annotated[bytes, NOT_STORED] = b""


def encode_reply(reply: Reply) -> bytes:
    return f"{records.dumps(reply)}\n".encode() + reply.data


def decode_reply(encoded: bytes) -> Reply:
    line, _, data = encoded.partition(b"\n")
    return replace(records.loads(Reply, line), data=data)


def locate_counts(directory: Path, tag: str) -> Path:
    return directory / f"stored-{tag}.counts"


class StoreSocket:
    def __init__(self, directory: Path, service: str) -> None:
        """`directory` is that of the agents, in the cluster's runtime directory."""
        self.path = directory / f"stored-{make_tag(service)}.socket"
        self._counts = locate_counts(directory, make_tag(service))

    def listen(self) -> socket.socket:
        self.path.unlink(missing_ok=True)
        with self._open() as (own, address):
            own.bind(address)
            return own.dup()

    def ask(self, question: Question) -> bytes:
        """Wait for the encoded reply. After an `OSError`, the owner may have acted all the same."""
        with self._open() as (own, address):
            own.settimeout(TIMEOUT_S)
            own.connect(address)
            own.sendall(f"{records.dumps(question)}\n".encode())
            with own.makefile("rb") as file:
                size, reply = file.readline(), file.read()
        if size != b"%d\n" % len(reply):
            raise ConnectionResetError("the gateway has not replied")
        return reply

    def write_counts(self, counts: StoredCounts) -> None:
        write_atomically(self._counts, records.dumps(counts))

    def read_counts(self) -> StoredCounts | None:
        with suppress(OSError, *records.DAMAGED):
            return records.loads(dict[str, int], self._counts.read_bytes())
        return None

    @contextmanager
    def _open(self) -> Iterator[tuple[socket.socket, str]]:
        """The path itself may be too long for the address of a socket."""
        directory = os.open(self.path.parent, os.O_PATH | os.O_CLOEXEC)
        try:
            with socket.socket(socket.AF_UNIX) as own:
                yield own, f"/proc/self/fd/{directory}/{self.path.name}"
        finally:
            os.close(directory)
