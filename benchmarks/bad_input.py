"""Measures what one input costs that crashes, hangs or spoils a worker, beside HAProxy and LitServe. It needs root.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import asyncio
import math
import os
import random
import resource
import sys
import time
from collections.abc import Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from tempfile import mkdtemp
from typing import NamedTuple

from balancing import web_pool
from balancing.children import ChildError
from balancing.goals import Goal, is_broken
from balancing.impatient_callers import ask, build_request
from balancing.web_pool import WORKERS, describe_peers
from balancing.whole_run import BROKEN_GOAL, conditions, run_isolated, say
from measure import processes
from peers.peer import Launch
from testbed.ports import free_port
from testbed.waiting import wait_until

_CONTENDERS = "gateway", "haproxy", "litserve"
_LITSERVE = Path(__file__).resolve().parent / "balancing" / "litserve_server.py"
_LOAD_S, _WORK_S, _UTILISATION, _PATIENCE_S, _RETRY_S, _MAX_CALL_S = 3, 0.3, 0.5, 5, 0.5, 15
_SETTLE_S = 10
"""Until a first configuration has passed its trial."""
_INPUTS = {
    "crashes": (build_request(0, crashes=1), _PATIENCE_S),
    "hangs": (build_request(86_400), 1),
    "spoils": (build_request(0, spoils=1), _PATIENCE_S),
}
"""The request, and its caller's patience."""
_HAPROXY_SETTINGS = (
    "option httpchk GET /health",
    "default-server observe layer7",
    "option redispatch 1",
    "option abortonclose",
    f"timeout queue {_PATIENCE_S}s",
    f"timeout server {_MAX_CALL_S}s",
)
_ROWS = (
    ("good calls lost beside an input that crashes", "crashes", "lost", 1, "%"),
    ("good calls lost beside an input that hangs", "hangs", "lost", 1, "%"),
    ("cost of the input that crashes", "crashes", "starts", 2, "processes"),
    ("cost of the input that hangs", "hangs", "starts", 2, "processes"),
    ("until a spoiled worker is replaced", "spoils", "replaced_s", 30 + _LOAD_S, "s"),
)
"""The title, the input, its figure, the gateway's limit, and the unit."""


class _Figures(NamedTuple):
    lost: float
    starts: int
    replaced_s: float


def _run_pool(name: str, directory: Path, port: int) -> AbstractContextManager[object]:
    if name == "gateway":
        write = partial(web_pool.configure_by_init, maxCallSeconds=_MAX_CALL_S)
        return web_pool.run_cluster(directory, port, has_gateway=True, write=write)
    if name == "haproxy":
        programs = web_pool.list_haproxy_programs(directory, port, _HAPROXY_SETTINGS, restarts=True)
    else:
        command = web_pool.install_peer(name), _LITSERVE, port, WORKERS, _PATIENCE_S
        programs = [Launch(command=tuple(map(str, command)))]
    return web_pool.run_programs(programs, directory)


def _read_pids(file: Path) -> list[int]:
    return [int(each) for each in file.read_text(encoding="ascii").split()]


async def _do_all_answer(port: int) -> bool:
    calls = [ask(port, build_request(_WORK_S, number=-each), patience_s=_PATIENCE_S) for each in range(2 * WORKERS)]
    return len({each["pid"] for each in await asyncio.gather(*calls) if each}) == WORKERS


async def _play(port: int, harm: str, seconds: float, starts: Path, bad_caller: int) -> _Figures:
    chance = random.Random(1)  # noqa: S311 - no secret
    request, patience_s = _INPUTS[harm]
    first, zero = _read_pids(starts), time.monotonic()

    async def call(number: int, at: float, work_s: float) -> dict[str, float] | None:
        await asyncio.sleep(zero + at - time.monotonic())
        return await ask(port, build_request(work_s, number=number), patience_s=_PATIENCE_S)

    async def send_bad_input() -> dict[str, float] | None:
        while time.monotonic() < zero + seconds:
            if answer := await ask(port, request, patience_s=patience_s, caller=bad_caller):
                return answer
            await asyncio.sleep(_RETRY_S)
        return None

    count = math.ceil(seconds * WORKERS * _UTILISATION / _WORK_S)
    calls = [call(each, chance.uniform(0, seconds), _WORK_S + chance.uniform(-0.1, 0.1)) for each in range(count)]
    spoiled, *answers = await asyncio.gather(send_bad_input(), *calls)
    if harm == "spoils" and not spoiled:
        raise ChildError("no worker has taken the input that spoils it")
    by_new = [each["ended"] - zero for each in answers if each and each["pid"] not in first]
    return _Figures(
        lost=100 * answers.count(None) / count,
        starts=len(_read_pids(starts)) - len(first),
        replaced_s=min(by_new) if by_new and spoiled and not processes.is_alive(int(spoiled["pid"])) else math.inf,
    )


def _race(name: str, harm: str, parent: Path, seconds: float, bad_caller: int) -> _Figures:
    directory, port = Path(mkdtemp(dir=parent)), free_port()
    os.environ.update(WORKER_STARTS=str(starts := directory / "starts"), WORKER_LOAD_S=str(_LOAD_S))
    with _run_pool(name, directory, port):
        wait_until(lambda: asyncio.run(_do_all_answer(port)), what=f"all workers of {name}")
        time.sleep(_SETTLE_S)
        figures = asyncio.run(_play(port, harm, seconds, starts, bad_caller))
    say(f"{name}, an input that {harm}: {figures.lost:.1f} % lost, {figures.starts} processes")
    return figures


def _measure(directory: Path, names: Sequence[str], seconds: float, bad_caller: int) -> int:
    print(f"{conditions()}\npeers: {describe_peers('litserve')}")
    found = {(name, harm): _race(name, harm, directory, seconds, bad_caller) for name in names for harm in _INPUTS}
    print(f"\n{f'in {seconds:g} s':48}", *(f"{name:>9}" for name in names))
    goals = []
    for title, harm, figure, limit, unit in _ROWS:
        row = {name: getattr(found[name, harm], figure) for name in names}
        cells = ("never" if math.isinf(each) else f"{round(each, 1):g}" for each in row.values())
        print(f"{f'{title}, {unit}':48}", *(f"{each:>9}" for each in cells))
        goals.append(Goal(title=title, measured=row.get("gateway"), limit=limit, unit=unit))
    print("\ntargets", *(each.line for each in goals), sep="\n")
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the measurements."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--seconds", type=int, default=60, help="of good calls beside each input; default: 60")
    parser.add_argument("--contenders", default=",".join(_CONTENDERS), help="default: %(default)s")
    parser.add_argument("--apart", action="store_true", help="the bad input comes from an address of its own")
    options = parser.parse_args()
    if not set(names := options.contenders.split(",")) <= set(_CONTENDERS):
        parser.error(f"choose contenders from {', '.join(_CONTENDERS)}")
    if options.seconds < 1:
        parser.error("--seconds must be at least 1")
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    measure = partial(_measure, names=names, seconds=options.seconds, bad_caller=int(options.apart))
    return run_isolated(measure, partial(describe_peers, "litserve"))


if __name__ == "__main__":
    sys.exit(main())
