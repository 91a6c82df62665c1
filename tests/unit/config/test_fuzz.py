"""Files of any structure quickly give a usable configuration, or faults with their places."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest
from hypothesis import given, settings
from support import profiles
from unit.config.config_fuzz import SEEDS, STEPS, loading, spoilt
from unit.config.config_fuzz_documents import documents, good_values, written
from unit.config.config_fuzz_mutations import KEYS, KINDS

from quaestor_actors.config.yaml import loader as yaml_loader
from quaestor_actors.config.yaml.report import MAX_REPORTED_ERRORS

AGENT = b"clusterConfig: {name: a}\nagents: [{agentType: A, executablePath: /bin/sh, %b}]"
AGENTS = b"clusterConfig: {name: a}\nagents: %b"


@pytest.mark.long
@pytest.mark.hypothesis
@pytest.mark.timeout(profiles.deadline_s(300))
def test__any_structure__gives_a_configuration_or_faults() -> None:
    with loading() as folder:

        @settings(max_examples=profiles.examples(2500))
        @given(SEEDS, STEPS)
        def check(seed: int, steps: list[tuple[str, int]]) -> None:
            folder.check(*spoilt(seed, steps), alone=seed % 4 == 0)

        check()
        # The documents are useful only if some load, and many have faults.
        assert folder.usable * 20 > folder.faults
        assert folder.faults * 5 > folder.usable


def test__every_key__has_a_value_to_try() -> None:
    for kind in KINDS:
        assert all(good_values(kind).values()), "the pool of the fuzzer lacks a value for a new key"


def test__first_documents__are_mostly_usable() -> None:
    with loading() as folder:
        for seed in range(100):
            chance = Random(seed)
            first, second = (written(tree, chance).encode() for tree in documents(chance))
            folder.check(first, second)
        assert folder.usable > 25
    assert len(KEYS) > 50


@pytest.mark.parametrize(
    "agents",
    [
        b"[{agentType: A, executablePath: sh}, {agentType: A, executablePath: sh, dependsOn: [A]}]",
        (
            b"[{agentType: A, executablePath: sh}, {agentType: A, executablePath: sh, dependsOn: [B]},"
            b" {agentType: B, executablePath: sh, dependsOn: [A]}]"
        ),
    ],
)
def test__circle_through_a_duplicate_agent__is_a_fault(agents: bytes) -> None:
    with loading() as folder:
        folder.check(AGENTS % agents, b"")
        assert folder.faults == 1


def calls_in(work: Callable[[], object]) -> int:
    """Return the number of function calls of some work."""
    count = 0

    def note(_frame: object, event: str, _argument: object) -> None:
        nonlocal count
        count += event in {"call", "c_call"}

    sys.setprofile(note)
    try:
        work()
    finally:
        sys.setprofile(None)
    return count


@pytest.mark.long
@pytest.mark.parametrize(
    "content",
    [
        lambda size: AGENTS % (b"[" + b"a," * size + b"]"),
        lambda size: AGENTS % (b"[" + b"{a: 1}," * size + b"]"),
        lambda size: AGENT % (b"environmentVariables: {" + b"".join(b"a%d: []," % each for each in range(size)) + b"}"),
        lambda size: AGENT % (b"dependsOn: [" + b"".join(b"a%d," % each for each in range(size)) + b"]"),
        lambda size: AGENT % (b"ports: [" + b"5161," * size + b"]"),
        lambda size: b"".join(b"a%d: 1\n" % each for each in range(size)),
    ],
    ids=["items", "agents", "variables", "links", "ports", "keys"],
)
def test__many_faults__are_limited__and_take_linear_time(content: Callable[[int], bytes]) -> None:
    with loading() as folder:
        fewer, more = (calls_in(lambda size=size: folder.check(content(size), b"")) for size in (300, 900))
        assert more < 4 * fewer
        assert len(folder.last_faults) == MAX_REPORTED_ERRORS + 1
        assert folder.last_faults[0].message == f"more than {MAX_REPORTED_ERRORS} errors"


def test__large_file_as_a_certificate__is_a_fault_and_is_not_read(tmp_path: Path) -> None:
    large = tmp_path / "large"
    large.touch()
    os.truncate(large, 2**34)
    with loading() as folder:
        folder.check(AGENT % f"useTLS: true, caCertificateFile: {large}".encode(), b"")
        (fault,) = folder.last_faults
        assert "larger than 4 MiB" in fault.message


def test__large_file_as_a_password_file__is_not_read_to_its_end(tmp_path: Path) -> None:
    large = tmp_path / "large"
    large.write_bytes(b"x" * 10)
    large.chmod(0o600)
    os.truncate(large, 2**34)
    with loading() as folder:
        agent = f"{{agentType: KeyValueStore, processCount: 0, storeUser: a, storePasswordFile: {large}}}"
        folder.check(AGENTS % f"[{agent}]".encode(), b"")
        assert folder.usable == 1


def test__too_many_values__are_refused_before_all_are_read() -> None:
    with pytest.MonkeyPatch.context() as patch, loading() as folder:
        patch.setattr(yaml_loader, "MAX_NODES", 500)
        folder.check(AGENTS % (b"[" + b"a," * 3000 + b"}"), b"")
        # The reader does not get to the fault behind them.
        (fault,) = folder.last_faults
        assert "more than 500 values" in fault.message
