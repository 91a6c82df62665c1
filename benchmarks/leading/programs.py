"""How members of a group are started: with quaestor, and with QCluster."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from balancing.deployed_balancer import free_port
from peers.peer import UnavailableError

QCLUSTER = "QCluster==0.0.5"
MEMBERS = 3

_PACKAGES = (QCLUSTER, "async-timeout")
"""QCluster imports the second one without naming it, and aiohttp does not bring it any more."""
_INSTALL_DEADLINE_S = 300


@dataclass(frozen=True, slots=True, kw_only=True)
class Start:
    """The start of one member, without what every member gets."""

    python: str
    module: str
    arguments: Mapping[str, Any]
    environment: Mapping[str, str] = field(default_factory=dict)


class Program(Protocol):
    """What keeps a group."""

    def start(self, place: int) -> Start:
        """Return how the member with this number is started; its successor is started alike."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Ours:
    """A group of the peers daemon in a folder."""

    folder: Path
    group: str
    lease_s: float = 5.0

    def start(self, place: int) -> Start:
        """Return how a member joins."""
        arguments = {"group": self.group, "identifier": f"member{place}", "lease_s": self.lease_s}
        places = {"QUAESTOR_PEERS_DIR": str(self.folder)}
        return Start(python=sys.executable, module="leading.our_member", arguments=arguments, environment=places)


class QCluster:
    """A QCluster of three, on free ports."""

    def __init__(self, python: Path) -> None:
        """Take the Python that has it."""
        self._python = python
        self._peers = [
            {"identifier": f"member{place}", "host": "localhost", "port": free_port()} for place in range(MEMBERS)
        ]

    def start(self, place: int) -> Start:
        """Return how a member joins."""
        own = self._peers[place]
        arguments = {
            "identifier": own["identifier"],
            "listen_host": own["host"],
            "listen_port": own["port"],
            "peers": [peer for peer in self._peers if peer is not own],
        }
        return Start(python=str(self._python), module="leading.qcluster_member", arguments=arguments)


def qcluster_python(cache: Path, *, install: bool) -> Path:
    """Return the Python of a virtual environment that has QCluster.

    Raises:
        UnavailableError: there is none, and it must not or cannot be installed.
    """
    place = cache / "qcluster"
    python = place / "bin" / "python"
    if _succeeds(str(python), "-c", "import qcluster"):
        return python
    if not install:
        raise UnavailableError(f"allow its installation into {place}")
    shutil.rmtree(place, ignore_errors=True)
    pip = (str(python), "-m", "pip", "install", "-q", "--disable-pip-version-check", *_PACKAGES)
    if not _succeeds(sys.executable, "-m", "venv", str(place)) or not _succeeds(*pip):
        raise UnavailableError(f"pip could not install {' '.join(_PACKAGES)} into {place}")
    return python


def _succeeds(*command: str) -> bool:
    try:
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=_INSTALL_DEADLINE_S)
    except FileNotFoundError, subprocess.TimeoutExpired:
        return False
    return done.returncode == 0


def environment(more: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of a process of the benchmark."""
    found = {**os.environ, **more}
    # An installed package has its bytecode; without it each process would compile what it imports.
    found.pop("PYTHONDONTWRITEBYTECODE", None)
    return found


def arguments_of(start: Start, descriptor: int, pause_s: float) -> list[str]:
    """Return the command line of a member."""
    return [start.python, "-m", start.module, str(descriptor), str(pause_s), json.dumps(start.arguments)]
