"""Nothing of a removed agent or member stays in any actor, nor in the runtime directory."""

from __future__ import annotations

import gc
import logging
import weakref
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

import pytest
from support import simple_environment
from support.census import find_mentions
from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.agent.host_watch import HostWatch
from quaestor_actors.actors.carrier import CarriedActor
from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.adapters.output.file_watch import OneShotFileWatch
from quaestor_actors.core.spec import JobSpec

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
    assert not kept, "\n".join(kept)
    assert [each for each in list_open_files() if "Gone" in each] == []
    assert [name for name in logging.root.manager.loggerDict if "Gone" in name] == []
    assert [each.name for each in (tree.directory / "agents").glob("Gone*")] == []


def test__removed_agent__its_idle_log_is_no_longer_watched(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    with closing(OneShotFileWatch()) as watch:
        monkeypatch.setattr(simple_environment, "NoFileWatch", lambda: watch)
        tree = start(agent("Stays", count=1), agent("Gone", first_port=6001))
        for name in ("Stays-1", "Gone-1", "Gone-2"):
            supervisor, path = tree.actors[f"agent/{name[:-2]}"], tree.directory / "logs" / f"{name}.log"
            assert isinstance(supervisor, CarriedActor)
            path.touch()
            host = supervisor.get_shared_part(HostWatch)
            assert host.watch_file(supervisor, path, (path.stat().st_ino, 0), lambda: None)
        stays, gone = tree.spec.agents
        for agents, left in (((stays, replace(gone, process_count=1, ports=(6001,))), 2), ((stays,), 1)):
            tree.reload(replace(tree.spec, agents=agents))
            tree.pass_time(1.0)
            assert Path(f"/proc/self/fdinfo/{watch.fd}").read_text().count("inotify wd:") == left


def test__removed_member__no_actor_keeps_it_beyond_the_next_change(start: Start) -> None:
    tree = start(agent(count=3))
    for count in (2, 1):
        tree.reload(replace(tree.spec, agents=(agent(count=count),)))
        tree.pass_time(90.0)
    kept = [found for actor in tree.actors.values() for found in find_mentions(actor, "Worker/3")]
    # If the member comes back, it continues with the next incarnation.
    kept = [each for each in kept if ".retired" not in each]
    assert not kept, "\n".join(kept)


@pytest.mark.parametrize("job", [None, JobSpec()], ids=["service", "job"])
def test__removed_agent__is_freed_without_the_garbage_collector(start: Start, job: JobSpec | None) -> None:
    stays = agent("Stays", count=1)
    tree = start(stays, agent("Gone", count=1, first_port=6001, job=job))
    supervisor = weakref.ref(tree.actors["agent/Gone"])
    gc.disable()
    try:
        tree.reload(replace(tree.spec, agents=(stays,)))
        tree.pass_time(1.0)
        assert supervisor() is None
    finally:
        gc.enable()
