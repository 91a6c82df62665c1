"""Measures of what a member takes: its import, its memory, its processor time, and how long its requests take."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from types import MappingProxyType

from balancing.children import ChildError
from balancing.whole_run import say
from measure import processes

import quaestor_actors
from leading.elections import Scene
from leading.found import OURS, QCLUSTER
from leading.group import Group, running
from leading.peers_daemon import daemon_processes, peers_folder
from leading.programs import Ours, QCluster, environment

_FOLDER = Path(__file__).resolve().parents[1]
_WARM_UP = 1
_LOOK_S = 1.0
"""Members that are measured at rest are hardly asked anything."""
_SETTLE_S = 3.0
_DEADLINE_S = 60.0
_BYTES_PER_MB = 1_000_000
_MS_PER_S = 1_000


async def imports(scene: Scene) -> None:
    """Import the two programs in turn, each time in a new Python."""
    rounds = scene.rounds.imports
    say(f"imports: {rounds} rounds")
    names = {OURS: (sys.executable, Path(quaestor_actors.__file__).parents[1], "quaestor_actors.cluster", "Cluster")}
    if scene.qcluster is not None:
        packages = next(scene.qcluster.parents[1].glob("lib/python*/site-packages"))
        names[QCLUSTER] = (str(scene.qcluster), packages, "qcluster", "QCluster")
    for turn in range(_WARM_UP + rounds):
        for whose, (python, folder, *name) in names.items():
            command = (python, "-S", "-P", str(_FOLDER / "leading" / "import_cost.py"), *name)
            output = await _output(*command, variables={"PYTHONPATH": str(folder)})
            taken_ms, worked_ms, taken_bytes = map(float, output.split())
            if turn >= _WARM_UP:
                scene.found.add("import_ms", whose, taken_ms)
                scene.found.add("import_worked_ms", whose, worked_ms)
                scene.found.add("import_mb", whose, taken_bytes / _BYTES_PER_MB)


async def at_rest(scene: Scene) -> None:
    """Let both groups rest at the same time, since the processor time of each is counted by itself; then use ours."""
    seconds = scene.rounds.rest_s
    say(f"at rest: {seconds:g} s; then writes and calls")
    with peers_folder(scene.directory / "rest") as folder:
        async with AsyncExitStack() as until_end:
            ours = await until_end.enter_async_context(running(Ours(folder=folder, group="rest"), look_s=_LOOK_S))
            await ours.leader()
            daemon, etcd = daemon_processes(folder)
            parts: dict[tuple[str, str], list[int]] = {
                ("member", OURS): [each.pid for each in ours.present],
                ("daemon", OURS): daemon,
                ("etcd", OURS): etcd,
            }
            if scene.qcluster is not None:
                others = await until_end.enter_async_context(running(QCluster(scene.qcluster), look_s=_LOOK_S))
                await others.leader()
                parts["member", QCLUSTER] = [each.pid for each in others.present]
            await _rest(scene, parts, seconds)
        async with running(Ours(folder=folder, group="use"), look_s=_LOOK_S) as group:
            await _use(scene, group)


async def _rest(scene: Scene, parts: dict[tuple[str, str], list[int]], seconds: float) -> None:
    await asyncio.sleep(_SETTLE_S)
    before = {part: processes.scheduled_ns(pids) for part, pids in parts.items()}
    await asyncio.sleep(seconds)
    for (part, whose), pids in parts.items():
        each = len(pids) if part == "member" else 1
        percent = 100 * (processes.scheduled_ns(pids) - before[part, whose]) / 1e9 / seconds
        scene.found.add(f"{part}_percent", whose, percent / each)
        scene.found.add(f"{part}_mb", whose, processes.proportional_bytes(pids) / _BYTES_PER_MB / each)


async def _use(scene: Scene, group: Group) -> None:
    """Write through the leader's term, and call the leader directly and through a follower."""
    leader = await group.leader()
    await leader.ask(keep="term")
    await leader.ask(write=20)
    written = await leader.ask(write=scene.rounds.requests)
    scene.found.add("write_ms", OURS, *(_MS_PER_S * each for each in written["taken_s"]))
    addresses = {each: await each.ask(calls=True) for each in group.present}
    follower = next(each for each in group.present if each is not leader)
    await follower.ask(knows=addresses[leader])
    places = (addresses[leader], addresses[follower], str(scene.rounds.requests))
    direct_ms, forwarded_ms = json.loads(await _output(sys.executable, "-m", "leading.leader_calls", *places))
    scene.found.add("direct_ms", OURS, *direct_ms)
    scene.found.add("forwarded_ms", OURS, *forwarded_ms)


async def _output(*command: str, variables: Mapping[str, str] = MappingProxyType({})) -> bytes:
    """Run a command, and return what it prints.

    Raises:
        ChildError: it fails.
    """
    process = await asyncio.create_subprocess_exec(
        *command, cwd=_FOLDER, env=environment(variables), stdout=asyncio.subprocess.PIPE
    )
    output, _ = await asyncio.wait_for(process.communicate(), _DEADLINE_S)
    if process.returncode:
        raise ChildError(f"{' '.join(command)} has failed; its error is above")
    return output
