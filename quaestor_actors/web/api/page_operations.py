"""The operations that the page needs beside those of commands: the overview, and the last hour of a member."""

from __future__ import annotations

import json
import time
from collections.abc import AsyncGenerator, Mapping
from functools import cache
from pathlib import Path
from typing import Any

from starlette.exceptions import HTTPException

from quaestor_actors.adapters.records.usage_ring import SPAN_S, STEP_S
from quaestor_actors.core.hosts.selector import split
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.queries.hosts import THIS_HOST, own_host
from quaestor_actors.operations.views.listing import SCHEMA_VERSION
from quaestor_actors.operations.views.text import moment
from quaestor_actors.web.api.documents import shared
from quaestor_actors.web.api.operations import JSON, Asked, Operation, Piece, Place, Stream
from quaestor_actors.web.api.overview_feed import OverviewFeed, Snapshot
from quaestor_actors.web.api.streams import FOLLOW, STREAM_TYPES
from quaestor_actors.web.observations import ask_usage


@cache
def _feed(directory: Path, hosts: tuple[str, ...]) -> OverviewFeed:
    return OverviewFeed(directory, hosts)


async def overview(asked: Asked) -> Any:
    """Return the whole cluster, or also send its changes as they come."""
    if asked.values["follow"]:
        return Stream(_followed(asked))
    feed = _feed(asked.directory, asked.hosts)
    async with feed.joined():
        return _whole(asked, await feed.after(None))


async def _followed(asked: Asked) -> AsyncGenerator[Piece, None]:
    feed = _feed(asked.directory, asked.hosts)
    async with feed.joined():
        known = await feed.after(None)
        text = json.dumps(_whole(asked, known), separators=(",", ":"))
        while True:
            yield f"{text}\n"
            # A client that comes back gets everything anew, so it needs no place.
            yield Place("")
            # A slow client holds one snapshot, and gets all changes since then together.
            before, known = known, await feed.after(known)
            text = known.since(before, _head(is_whole=False))


def _head(*, is_whole: bool) -> dict[str, Any]:
    now = time.time()
    offset_s = time.localtime(now).tm_gmtoff
    return {"schemaVersion": SCHEMA_VERSION, "is_whole": is_whole, "now": moment(now), "utc_offset_s": offset_s}


def _whole(asked: Asked, snapshot: Snapshot) -> dict[str, Any]:
    token = asked.token
    return {
        **_head(is_whole=True),
        "cluster": asked.directory.name,
        "host": own_host(asked.directory),
        "token": {"name": token.name, "permission": token.permission.value, "agents": list(token.agents)},
        **snapshot.document,
    }


def usage(asked: Asked) -> Mapping[str, Any]:
    """Return the processor time, memory and load of one member over the last hour."""
    if len(asked.selectors) > 1:
        raise HTTPException(400, "select names one member here, such as Worker/2")
    member, host = split(asked.selectors[0], asked.hosts)
    if host is not None and host not in asked.hosts:
        raise ConflictError(f"there is no host {host!r}; there are {', '.join(asked.hosts)}")
    samples, now = ask_usage(asked.directory, member, host or THIS_HOST).samples, time.time()
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": asked.directory.name,
        "span_s": SPAN_S,
        "step_s": STEP_S,
        "samples": [
            {"at": moment(now - age_s), "cpu_percent": cpu, "memory_bytes": size, "load": load}
            for age_s, cpu, size, load in samples
        ],
    }


OPERATIONS = (
    Operation(
        method="GET",
        path="/v1/overview",
        summary="Hosts, problems, members, services and groups in one document. `follow` streams its changes.",
        answer=overview,
        parameters=(FOLLOW,),
        schema="overview",
        media_types=(JSON, *STREAM_TYPES),
    ),
    Operation(
        method="GET",
        path="/v1/usage",
        summary="The CPU use, memory and load of one member over the last hour.",
        answer=shared(usage),
        has_selectors=True,
        needs_selectors=True,
        schema="usage",
    ),
)
