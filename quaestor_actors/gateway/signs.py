"""Keeps the recent signs of troubles that only a gateway can see. `doctor` reads them from the gateway's status."""

from __future__ import annotations

import re
from collections import deque
from http import HTTPStatus
from pathlib import Path
from time import monotonic

from aiohttp import hdrs

from quaestor_actors.core.gateway import SIGN_MINUTES, Sign
from quaestor_actors.gateway.member_connection import MemberConnection

KEPT_ANSWERS, KEPT_BYTES = 64, 1_000

_ID = re.compile(r"[\w-]{8,}")


class Signs:
    def __init__(self) -> None:
        self._seen_at: dict[str, float] = {}
        self._answers = deque[tuple[str, str]](maxlen=KEPT_ANSWERS)
        """The member and the beginning of each recent answer to a POST."""

    def list_recent(self) -> list[str]:
        return [each for each, at in self._seen_at.items() if monotonic() < at + 60 * SIGN_MINUTES]

    def record(self, sign: Sign, directory: Path | None = None) -> None:
        self._seen_at[sign if directory is None else f"{sign} in {directory}"] = monotonic()

    def record_answer(self, method: str, target: str, address: str, member: MemberConnection) -> None:
        """Look for a request that names an id from one member's answer, and gets 404 from another."""
        if member.status == HTTPStatus.NOT_FOUND:
            ids = [each for each in _ID.findall(target[:KEPT_BYTES]) if any(map(str.isdigit, each))][-2:]
            givers = {at for at, text in self._answers if any(each in text for each in ids)}
            if givers and address not in givers:
                self.record(Sign.SESSION)
        elif method == hdrs.METH_POST and member.status < HTTPStatus.BAD_REQUEST:
            text = member.beginning[:KEPT_BYTES].decode("latin-1")
            self._answers.append((address, f"{member.headers.get(hdrs.LOCATION, '')[:KEPT_BYTES]} {text}"))
