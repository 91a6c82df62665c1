"""Rankings by name: built-in ones, entry points and dotted paths, and the errors about unusable ones."""

from __future__ import annotations

import logging
import subprocess
import sys
import textwrap
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.documented_programs import EXAMPLES, REFERENCE, read_programs

from quaestor_actors.adapters.balancing.ranking_plugin import load_ranking, load_ranking_or_default
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.ranking import Candidate, LeastLoaded, OriginalRanking, Ranking
from quaestor_actors.core.location import Location
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.errors import ConfigError

BY_PORT = """
class ByPort:
    def rank(self, candidates, *, now):
        return sorted(candidates, key=lambda candidate: (candidate.location.port, candidate.location))
"""

CIRCLE = """
from functools import cmp_to_key

@cmp_to_key
def by_pairs(one, other):
    a, b = one.report, other.report
    if a.known_load_rate is not None and b.known_load_rate is not None:
        return -1 if a.known_load_rate < b.known_load_rate else 1
    return a.current_requests - b.current_requests

"""

Write = Callable[..., str]


def load(name: str) -> Ranking:
    return load_ranking(name, recently_used_timeout_s=3.0)


def complaint(name: str) -> str:
    with pytest.raises(ConfigError) as caught:
        load(name)
    (fault,) = caught.value.faults
    assert fault.path == "loadBalancerConfig.ranking"
    return fault.message


@pytest.fixture
def write(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Write]:
    """Write a module that is importable during the test, and return its name."""
    monkeypatch.syspath_prepend(str(tmp_path))
    before = set(sys.modules)

    def module(text: str, *, name: str = "rankings_of_a_test", entry_point: str = "") -> str:
        (tmp_path / f"{name}.py").write_text(textwrap.dedent(text))
        if entry_point:
            metadata = tmp_path / f"{name}-1.0.dist-info"
            metadata.mkdir()
            (metadata / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\n")
            (metadata / "entry_points.txt").write_text(f"[quaestor_actors.rankings]\n{entry_point}\n")
        return name

    yield module
    for name in set(sys.modules) - before:
        del sys.modules[name]


def test__built_in_rankings__get_the_timeout() -> None:
    assert load("least_loaded") == LeastLoaded(recently_used_timeout_s=3.0)
    assert load("original") == OriginalRanking(recently_used_timeout_s=3.0)


def test__ranking_of__seed__is_used_by_the_default() -> None:
    assert load_ranking_or_default(BalancerSpec(), seed=3) == LeastLoaded(recently_used_timeout_s=5.0, seed=3)
    assert load_ranking_or_default(BalancerSpec(ranking="original"), seed=3) == OriginalRanking(
        recently_used_timeout_s=5.0
    )


def test__dotted_path__class_or_function_or_part_of_a_class(write: Write) -> None:
    text = f"{BY_PORT}\ndef make():\n    return ByPort()\nclass Outer:\n    Inner = ByPort\n"
    name = write(text)
    for attribute in ("ByPort", "make", "Outer.Inner"):
        assert type(load(f"{name}:{attribute}")).__name__ == "ByPort"


def test__entry_point__by_its_name(write: Write) -> None:
    write(BY_PORT, entry_point="by-port = rankings_of_a_test:ByPort")
    assert type(load("by-port")).__name__ == "ByPort"


def test__keyed_ranking__of_a_user(write: Write) -> None:
    name = write("""
        from quaestor_actors.core.balancing.ranking import KeyedRanking

        class ByPort(KeyedRanking):
            def key(self, candidate, *, host_load, now):
                return (candidate.location.port,)
    """)
    assert type(load(f"{name}:ByPort")).__name__ == "ByPort"


def test__documented_examples__rank_by_requests(write: Write) -> None:
    busy, idle = (
        Candidate(
            location=Location(service_name="Worker", host_name="a", port=port),
            report=LoadReport(request_capacity=9, current_requests=requests),
        )
        for port, requests in ((1, 5), (2, 0))
    )
    examples = [
        *read_programs(REFERENCE / "balancing.md", "Ranking"),
        *read_programs(EXAMPLES, "A ranking for many locations"),
    ]
    assert len(examples) == 2
    for number, example in enumerate(examples):
        name = write(example, name=f"documented_{number}")
        assert list(load(f"{name}:FewestRequests").rank([busy, idle], now=0.0)) == [idle, busy]


def test__unknown_name__lists_the_known_ones(write: Write) -> None:
    write(BY_PORT, entry_point="by-port = rankings_of_a_test:ByPort")
    assert complaint("orignal") == "there is no ranking orignal (did you mean original?)"
    known = "known are least_loaded, original, by-port; or use package.module:Class"
    assert complaint("fastest") == f"there is no ranking fastest ({known})"


def test__no_such_module_or_class__names_the_remedy(write: Write) -> None:
    name = write(BY_PORT)
    remedy = "install it beside quaestor-actors, or add its directory to PYTHONPATH"
    assert complaint("gone_of_a_test:ByPort") == f"there is no module gone_of_a_test; {remedy}"
    assert complaint("gone_of_a_test.inner:ByPort") == f"there is no module gone_of_a_test; {remedy}"
    assert complaint(f"{name}:ByPart") == f"{name} has no ByPart (did you mean ByPort?)"


def test__broken_module__names_the_reason(write: Write) -> None:
    name = write("import a_module_that_is_not_there")
    missing = "ModuleNotFoundError: No module named 'a_module_that_is_not_there'"
    assert complaint(f"{name}:ByPort") == f"{name} cannot be imported: {missing}"
    assert complaint(f"{write('1 / 0', name='divides')}:A") == (
        "divides cannot be imported: ZeroDivisionError: division by zero"
    )
    assert complaint(f"{write('raise SystemExit', name='leaves')}:A") == "leaves cannot be imported: SystemExit"


def test__broken_entry_point__names_the_reason(write: Write) -> None:
    write(BY_PORT, entry_point="by-port = rankings_of_a_test:Gone")
    expected = "the entry point by-port (rankings_of_a_test:Gone) cannot be loaded: AttributeError: "
    assert complaint("by-port").startswith(expected)


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("A = 5", "M:A is not a class; name a class, or a function without arguments that returns a ranking"),
        (
            "class A:\n    def __init__(self, x): pass",
            "M:A cannot be made without arguments: TypeError: A.__init__() missing 1 required positional argument: 'x'",
        ),
        ("class A: pass", "M:A has no method rank(candidates, *, now)"),
        (
            "class A:\n    def rank(self, candidates): return candidates",
            "M:A cannot rank four locations: TypeError: A.rank() got an unexpected keyword argument 'now'",
        ),
        (
            "class A:\n    def rank(self, candidates, *, now): return []",
            "M:A does not return the candidates that it was given",
        ),
        (
            "class A:\n    def rank(self, candidates, *, now): return candidates",
            "M:A is not a total order: it ranks the same four locations differently in another sequence",
        ),
        (
            f"{CIRCLE}class A:\n    def rank(self, candidates, *, now): return sorted(candidates, key=by_pairs)",
            "M:A is not a total order: it ranks the same four locations differently in another sequence",
        ),
        (
            "class A:\n    def rank(self, candidates, *, now): raise RuntimeError('not today')",
            "M:A cannot rank four locations: RuntimeError: not today",
        ),
        (
            "from quaestor_actors.core.balancing.ranking import KeyedRanking\nclass A(KeyedRanking): pass",
            "M:A cannot be made without arguments: TypeError: Can't instantiate abstract class A",
        ),
    ],
)
def test__not_a_ranking__names_the_reason(write: Write, body: str, expected: str) -> None:
    name = write(body)
    assert complaint(f"{name}:A").replace(name, "M").startswith(expected)


def test__ranking_of__class_that_cannot_be_loaded_any_more__is_replaced_and_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    spec = BalancerSpec(ranking="gone_of_a_test:A", recently_used_timeout_s=2.0)
    with caplog.at_level(logging.ERROR):
        assert load_ranking_or_default(spec) == LeastLoaded(recently_used_timeout_s=2.0)
    (line,) = caplog.messages
    assert line.startswith("loadBalancerConfig.ranking: there is no module gone_of_a_test; ")
    assert line.endswith("; ranking by least_loaded until the balancer restarts")


def test__ranking_of__usable_class__is_used_without_a_log_line(caplog: pytest.LogCaptureFixture) -> None:
    assert load_ranking_or_default(BalancerSpec(ranking="original")) == OriginalRanking(recently_used_timeout_s=5.0)
    assert not caplog.messages


@pytest.mark.parametrize(("name", "code", "said"), [("original", 0, ""), ("orignal", 1, "(did you mean original?)\n")])
def test__as_a_program__reports_by_exit_code_and_last_line(name: str, code: int, said: str) -> None:
    command = [sys.executable, "-P", "-m", "quaestor_actors.adapters.ranking_plugin", name]
    trial = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (trial.returncode, trial.stdout) == (code, "")
    assert trial.stderr.endswith(said)
