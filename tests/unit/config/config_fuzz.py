"""Rules that hold for every configuration, and corrupted files to try them on."""

from __future__ import annotations

import json
import pickle
import re
import shlex
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import Any

import psutil
import pytest
from hypothesis import strategies as st
from support.agent_story import create_agent_state
from unit.config.config_fuzz_documents import documents, written
from unit.config.config_fuzz_mutations import BYTE_MUTATIONS, MUTATIONS

from quaestor_actors.config import (
    CLUSTER_FILE,
    LOAD_BALANCER_FILE,
    LoadedClusterConfig,
    hosts,
    load_cluster,
    load_standalone_balancer,
    managed_etcd,
)
from quaestor_actors.config import balancer as balancer_reader
from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.agent.rules import build_member_rules, build_registrations
from quaestor_actors.core.changes.plan import ChangePlan, build_plan
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.tree import cluster_agents as cluster
from quaestor_actors.core.tree.user_actor_hosts import select_actor_hosts, select_local_actors
from quaestor_actors.errors import ConfigError, ConfigFault

MOST_SECONDS = 30.0
"""The most processor time for one configuration. Usual ones take a thousandth of it, even on a busy machine."""

MOST_MEMORY = 150_000_000
"""The most bytes by which this process may grow during a test."""

ENVIRON = {"PATH": "/bin", COOKIE_VARIABLE: "0" * 64}

MOST_FINGERPRINTS = 100
"""The number of members that are checked one by one."""

SEEDS = st.integers(0, 2**32 - 1)
STEPS = st.lists(st.tuples(st.sampled_from(sorted(MUTATIONS)), SEEDS), max_size=4)
BYTE_STEPS = st.lists(st.tuples(st.sampled_from(sorted(BYTE_MUTATIONS)), SEEDS), min_size=1, max_size=3)


def spoilt(seed: int, steps: list[tuple[str, int]]) -> tuple[bytes, bytes]:
    """Return the two files of a configuration after these mutations."""
    chance = Random(seed)
    trees = documents(chance)
    for name, step_seed in steps:
        step_chance = Random(step_seed)
        MUTATIONS[name](trees[step_chance.random() < 0.35], step_chance)
    first, second = (written(tree, chance).encode("utf-8", errors="surrogatepass") for tree in trees)
    return first, second


def spoilt_bytes(raw: bytes, steps: list[tuple[str, int]]) -> bytes:
    """Return a file after these mutations of its bytes."""
    for name, step_seed in steps:
        raw = BYTE_MUTATIONS[name](raw, Random(step_seed))
    return raw


@contextmanager
def alone() -> Iterator[None]:
    """Block look-ups of random hosts and processes for random classes, and make this machine 10.0.0.1."""

    def unknown(host: str, *_: object, **__: object) -> object:
        raise socket.gaierror(socket.EAI_NONAME, f"{host} is nobody")

    def untried(command: list[str], **options: object) -> subprocess.CompletedProcess[Any]:
        if command[-1].endswith("actor_class"):
            return subprocess.CompletedProcess(command, 0, stdout=b'{"requires": []}')
        if options.get("text"):
            return subprocess.CompletedProcess(command, 1, stdout="", stderr="there is no such program\n")
        return subprocess.CompletedProcess(command, 1, stdout=b"", stderr=b"there is no such ranking\n")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "getaddrinfo", unknown)
        patch.setattr(balancer_reader.subprocess, "run", untried)
        for reader in (managed_etcd, hosts):
            patch.setattr(reader, "list_local_addresses", lambda: ("10.0.0.1", "127.0.0.1"))
        yield


class Loading:
    """A folder for loading one configuration after the other. Loading must not write any files to it."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.usable = 0
        """The number of configurations without faults."""
        self.faults = 0
        """The number of configurations with faults."""
        self.last_faults: tuple[ConfigFault, ...] = ()

    def check(self, cluster_file: bytes, balancer_file: bytes, *, alone: bool = False) -> None:
        """Load a cluster, or a balancer alone; assert that there is a usable specification, or faults with places."""
        contents = {CLUSTER_FILE: cluster_file, LOAD_BALANCER_FILE: balancer_file}
        for name, content in contents.items():
            (self._folder / name).write_bytes(content)
        load = load_standalone_balancer if alone else load_cluster
        started = time.process_time()
        try:
            loaded = load(self._folder, environ=ENVIRON)
        except ConfigError as error:
            taken_s = time.process_time() - started
            self._check_faults(error, contents)
            self.faults += 1
            self.last_faults = error.faults
        else:
            taken_s = time.process_time() - started
            self.usable += 1
            assert load(self._folder, environ=ENVIRON) == loaded
            check_loaded(loaded)
        assert taken_s < MOST_SECONDS

    def _check_faults(self, error: ConfigError, contents: dict[str, bytes]) -> None:
        assert error.faults
        assert pickle.loads(pickle.dumps(error)).faults == error.faults  # noqa: S301 - just pickled
        for fault in error.faults:
            assert Path(fault.file).parent == self._folder
            check_fault(fault, contents[Path(fault.file).name])

    def check_untouched(self) -> None:
        """Assert that loading wrote no files."""
        assert {file.name for file in self._folder.iterdir()} == {CLUSTER_FILE, LOAD_BALANCER_FILE}


@contextmanager
def loading() -> Iterator[Loading]:
    """Yield a folder to load in; assert at the end that there are no new files, and that the memory has not grown."""
    with tempfile.TemporaryDirectory() as name, alone():
        before = psutil.Process().memory_info().rss
        loading = Loading(Path(name))
        yield loading
        loading.check_untouched()
        assert psutil.Process().memory_info().rss - before < MOST_MEMORY


def check_fault(fault: ConfigFault, content: bytes) -> None:
    """Assert that a fault is one line of text, with a place inside the file or for the whole file."""
    assert fault.message.strip()
    assert str(fault).isprintable()
    str(fault).encode()
    text = content.decode(json.detect_encoding(content), errors="replace")
    lines = re.split("\r\n|\r|\n", text)
    if fault.line == 0:
        assert fault.column == 0
    else:
        assert 1 <= fault.line <= len(lines)
        assert 1 <= fault.column <= len(lines[fault.line - 1]) + 1


def check_loaded(loaded: LoadedClusterConfig) -> None:
    """Assert that all derived values of a specification can be computed, and that it is equal to its copy."""
    spec = loaded.spec
    assert all(line.isprintable() for line in loaded.warnings)
    # Messages take it from process to process.
    assert pickle.loads(pickle.dumps(spec)) == spec  # noqa: S301 - just pickled
    assert build_plan(spec, spec) == ChangePlan()
    assert spec.host in {"", *(each.name for each in spec.hosts)}
    here = select_local_actors(spec)
    assert set(cluster.create_cluster_agents(spec).agents) == {*(agent.agent_type for agent in spec.agents), *here}
    assert len({name.lower() for name in cluster.create_cluster_agents(spec).agents}) == len(spec.agents) + len(here)
    for actor in spec.actors:
        assert not spec.hosts or select_actor_hosts(actor, spec.hosts)
        assert json.loads(json.dumps(actor.settings)) == actor.settings
    for agent in (*spec.agents, *spec.static_agents):
        _check_agent(agent, spec)
    for store in spec.stores:
        assert store.endpoints
        assert all(host and 0 < port < 2**16 for host, port in store.endpoints)


def _check_agent(agent: AgentSpec, spec: ClusterSpec) -> None:
    rules: Any = build_member_rules(agent, spec, cpu_count=2)
    assert rules.start_concurrency > 0
    assert rules.backoff.delay_s(100, 0.5) >= 0
    assert not agent.ports or agent.process_count in {0, len(agent.ports)}
    for port in agent.ports or (5161,):
        assert len(build_registrations(agent, port, 1)) in {0, len(agent.service_names)}
    shlex.split(agent.arguments)
    if agent.process_count <= MOST_FINGERPRINTS:
        members = 0 if agent.floating is not None else agent.process_count
        assert len(create_agent_state(compute_launch_fingerprints(agent)).members) == members
