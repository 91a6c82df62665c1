"""What holds for all tests."""

from __future__ import annotations

import gc
import os
import signal
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

# Before they are imported: otherwise a failed assertion in them shows no values.
pytest.register_assert_rewrite("support", "testbed", "scenarios.second_round")

from support import listed_skips, profiles, second_chance  # noqa: E402 - see above
from testbed import etcd_programs  # noqa: E402 - see above

profiles.load()
etcd_programs.put_first_in_path()

# As in the Makefile, for those who call pytest themselves: with it, every process compiles changed modules anew.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# Whatever is imported and collected stays: to look through it for garbage again and again takes a fifth of all time.
gc.disable()

# In the background of a shell, and with nohup, they are ignored, and every program that tests start would do so, too.
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGHUP, signal.SIG_DFL)

# Tests must not talk to the peers daemon of the user that runs them. Those that need one have a folder of their own.
os.environ["QUAESTOR_PEERS_DIR"] = f"{tempfile.gettempdir()}/no-peers-{os.getpid()}"
# Nor may launchers leave secrets among that user's lasting files.
_SECRETS = tempfile.TemporaryDirectory(prefix="secrets-")
os.environ["QUAESTOR_SECRETS_DIR"] = _SECRETS.name

# Once gRPC is in use, it starts threads in each forked child, and one child in a hundred dies of them before its exec.
# It reads this only once, so the programs that tests start keep the default.
with pytest.MonkeyPatch.context() as _patch:
    _patch.setenv("GRPC_ENABLE_FORK_SUPPORT", "0")
    import grpc

    grpc.server(ThreadPoolExecutor())

collect_ignore = ["e2e/limits"]
"""These change the control groups and services of their machine, so they run only if they are named: `make limits`."""

HEAVY = ("repo/packaging", "e2e/guides", "e2e/pool")
"""Directories of the files that need the CPUs most. They are spread among the long ones, or they starve each other."""
LONG = ("e2e", "unit/actors/alerts", "unit/client", "unit/daemon/launcher")
"""Directories of the files that take longest: they begin first, so that no process is left with one at the end."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--not-quick", action="store_true", help="leave out what `make test` runs")


def pytest_configure(config: pytest.Config) -> None:
    """Refuse skips, and run failed tests again, if CI asks for it."""
    config.pluginmanager.register(listed_skips)
    second_chance.pytest_configure(config)


def pytest_collection_finish() -> None:
    """Look for garbage in what comes from now on."""
    gc.freeze()
    gc.enable()


@pytest.fixture(scope="module", autouse=True)
def _freeze_what_earlier_files_have_left() -> None:
    """Keep their caches out of later collections, of which the end of each event loop waits for one."""
    gc.collect()
    gc.freeze()


@pytest.fixture
def simulate(tmp_path):
    """Yield a function that configures and launches a simulated cluster. Processes start with the health `first`."""
    from support.simulation import Simulation  # noqa: PLC0415 - it imports all actors, which most tests do not need

    with ExitStack() as stack:

        def launch(*agents, seed=0, first="serving", missing=(), **keys):
            cluster = stack.enter_context(closing(Simulation(tmp_path, seed=seed)))
            cluster.set_first_health(first)
            cluster.missing.update(missing)
            cluster.configure(*agents, **keys)
            cluster.launch()
            cluster.advance(0)
            return cluster

        yield launch


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Have long files begin first; pytest-xdist hands files out in this order (`--no-loadscope-reorder`)."""
    if config.getoption("--not-quick"):
        quick = tuple(path if path.endswith(".py") else f"{path}/" for path in config.getini("testpaths"))
        items[:] = [each for each in items if each.get_closest_marker("long") or not each.nodeid.startswith(quick)]
    paths = {each.path for each in items}
    places = _spread(paths, HEAVY)
    places |= _spread(paths - places.keys(), LONG)
    items.sort(key=lambda item: places.get(item.path, 1.0))


def _spread(paths: set[Path], directories: tuple[str, ...]) -> dict[Path, float]:
    """Give the files in these directories places from 0 to 1, at equal distances."""
    chosen = [path for path in paths if any(f"/tests/{each}/" in str(path) for each in directories)]
    # The order of their names mixes directories that mostly wait with those that keep a CPU busy.
    chosen.sort(key=lambda path: (path.name, path))
    return {path: number / len(chosen) for number, path in enumerate(chosen)}
