"""Nothing of a removed agent or member stays in any actor, nor in the runtime directory."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from support.census import find_mentions
from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.agent import MemberCommand

Start = Callable[..., SimpleTree]


def list_open_files() -> list[str]:
    found = []
    for each in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            found.append(str(each.readlink()))
    return found


def test__removed_agents__no_actor_keeps_anything_of_them(start: Start) -> None:
    stays = agent("Stays", count=1)
    tree = start(stays)
    before = tree.spec
    tree.reload(replace(before, agents=(stays, agent("Gone", first_port=6001))))
    tree.pass_time(1.0)
    tree.processes.exit(tree.member("Gone/1"))
    tree.command(MemberCommand.RESTART, "Gone/2")
    tree.pass_time(10.0)
    assert find_mentions(tree.actors["agents"], "Gone")
    assert any("Gone" in each for each in list_open_files())

    tree.reload(before)
    tree.pass_time(90.0)
    kept = [found for actor in tree.actors.values() for found in find_mentions(actor, "Gone")]
    # A `ChunkedMap` drops the names of removed entries when they outnumber the others.
    kept = [each for each in kept if "._chunk_numbers<key>" not in each]
    assert not kept, "\n".join(kept)
    assert [each for each in list_open_files() if "Gone" in each] == []
    assert [name for name in logging.root.manager.loggerDict if "Gone" in name] == []
    assert [each.name for each in (tree.directory / "agents").glob("Gone*")] == []
