"""The state file of an agent: private, complete after every change, and harmless if it is damaged."""

from __future__ import annotations

import json
import os
import stat
from collections.abc import Callable
from dataclasses import fields, replace
from pathlib import Path
from types import MappingProxyType

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.adapters.records.state_file import MAX_OUTDATED_LINES, AgentStateFile
from quaestor_actors.core.agent.state import AgentState, Rollout
from quaestor_actors.core.member.state import Health, Member
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.states import AgentPhase, MemberState

TIMES = st.floats(allow_nan=False, allow_infinity=False)
MEMBERS = st.builds(
    Member,
    member_id=st.sampled_from(["Worker/1", "Worker/2", "Worker/3", "Ä \u2028/1"]),
    state=st.sampled_from(MemberState),
    reason=st.text(max_size=50),
    since=TIMES,
    incarnation=st.integers(0, 2**40),
    process=st.none() | st.builds(ProcessId, pid=st.integers(1, 2**22), start_ticks=st.integers(0, 2**40)),
    port=st.none() | st.integers(1, 65535),
    should_run=st.booleans(),
    foreign=st.booleans(),
    health=st.none() | st.sampled_from(Health),
    failures=st.integers(0, 1000),
    deadline=st.none() | TIMES,
    due=st.none() | st.text(max_size=10),
)
GROUPS = st.builds(
    lambda members, **others: AgentState(members=MappingProxyType({m.member_id: m for m in members}), **others),
    members=st.lists(MEMBERS, max_size=4),
    phase=st.sampled_from(AgentPhase),
    reason=st.text(max_size=20),
    restart_times=st.lists(TIMES, max_size=3).map(tuple),
    held=st.frozensets(st.sampled_from(["Worker/1", "Worker/2"])),
    rollout=st.builds(
        Rollout,
        reason=st.text(max_size=20),
        left=st.lists(st.sampled_from(["Worker/1", "Worker/2"]), max_size=2).map(tuple),
        abort_reason=st.text(max_size=20),
        number=st.integers(0, 9),
    ),
    retired=st.dictionaries(st.sampled_from(["Worker/1", "Worker/2"]), st.integers(0, 9)).map(MappingProxyType),
)
FIELDS_OF_VERSION_0_1_0 = """
member_id state reason since incarnation retired process port foreign fingerprint configured wanted planned forced
afterwards drained completed cause failures failed_starts failed_checks health check check_pending deadline recycle_at
due idle_watched
"""
EXAMPLE = Member(member_id="Worker/1", process=ProcessId(pid=1, start_ticks=2), port=5161)


def group_of(*members: Member) -> AgentState:
    return AgentState(members=MappingProxyType({member.member_id: member for member in members}))


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "Worker.json"


@given(groups=st.lists(GROUPS, min_size=1, max_size=5))
def test__last_saved_group__is_loaded(tmp_path_factory: pytest.TempPathFactory, groups: list[AgentState]) -> None:
    file = AgentStateFile(tmp_path_factory.mktemp("state") / "agent.json")
    for group in groups:
        file.save(group)
        assert AgentStateFile(file.path).load() == group


# Each decision derives `is_excused` from the successful runs, which have their own file. A new supervisor asks the
# queues for `slots` again. They forget a death soon, so it takes that for the member's own.
NOT_SAVED = {"is_excused", "slots", "blame", "crashed_port"}


@pytest.mark.parametrize("name", [field.name for field in fields(Member) if field.name not in NOT_SAVED])
def test__each_field_of_a_member__is_saved_and_loaded(path: Path, name: str) -> None:
    others = {"state": MemberState.FAILED, "afterwards": MemberState.FAILED, "health": Health.BUSY, "process": None}
    others |= {"drained": "by hand", "due": "too old"}
    value = getattr(EXAMPLE, name)
    other = others.get(name, not value if isinstance(value, bool) else "Other/7" if isinstance(value, str) else 7)
    group = group_of(replace(EXAMPLE, **{name: other}))
    AgentStateFile(path).save(group)
    assert AgentStateFile(path).load() == group


def test__missing_file__gives_an_empty_group(path: Path) -> None:
    assert AgentStateFile(path).load() == AgentState()


def test__file_cut_at_any_byte__has_only_former_states(path: Path) -> None:
    file = AgentStateFile(path)
    later = replace(EXAMPLE, incarnation=2, process=ProcessId(pid=3, start_ticks=4))
    file.save(group_of(EXAMPLE))
    file.save(group_of(later))
    whole = path.read_bytes()
    for length in range(len(whole)):
        path.write_bytes(whole[:length])
        assert list(AgentStateFile(path).load().members.values()) in ([], [EXAMPLE], [later])


def test__damaged_line__the_others_count(path: Path) -> None:
    file = AgentStateFile(path)
    file.save(group_of(EXAMPLE))
    with path.open("ab") as journal:
        journal.write(
            b'\xff\x00{"member": {"member_id"\n{"member": 3}\n[]\n{"group": {}}\n{"member": {"state": "serving"}}\n'
            b'{"group": {"phase": "running", "reason": "", "restarts": [], "held": [], "retired": 5}}\n'
        )
    other = replace(EXAMPLE, member_id="Worker/2")
    file.save(group_of(EXAMPLE, other))
    assert AgentStateFile(path).load() == group_of(EXAMPLE, other)


@pytest.mark.parametrize("header", [{"version": 1}, {"boot": "another"}, {"version": "2"}])
def test__file_of_another_version_or_boot__is_ignored(path: Path, header: dict[str, object]) -> None:
    AgentStateFile(path).save(group_of(EXAMPLE))
    first, *others = path.read_text().splitlines()
    path.write_text("\n".join([json.dumps({**json.loads(first), **header}), *others]))
    assert AgentStateFile(path).load() == AgentState()


def test__many_changes__keep_the_file_small(path: Path) -> None:
    file = AgentStateFile(path)
    for incarnation in range(3 * MAX_OUTDATED_LINES):
        file.save(group_of(replace(EXAMPLE, incarnation=incarnation)))
    assert len(path.read_text().splitlines()) < MAX_OUTDATED_LINES + 10
    assert AgentStateFile(path).load().members["Worker/1"].incarnation == 3 * MAX_OUTDATED_LINES - 1


@pytest.mark.parametrize("damage", [Path.unlink, lambda path: os.truncate(path, 0)], ids=["removed", "emptied"])
def test__removed_or_changed_file__is_replaced_by_the_next_save(path: Path, damage: Callable[[Path], None]) -> None:
    file = AgentStateFile(path)
    other = replace(EXAMPLE, member_id="Worker/2")
    group = group_of(EXAMPLE, other)
    file.save(group)
    damage(path)
    # Even without a change.
    file.save(group)
    assert AgentStateFile(path).load() == group
    damage(path)
    file.save(group_of(EXAMPLE, replace(other, incarnation=8)))
    assert AgentStateFile(path).load() == group_of(EXAMPLE, replace(other, incarnation=8))


def test__removed_folder__fails_each_save_until_it_exists_again(path: Path) -> None:
    file = AgentStateFile(path.parent / "agents" / "Worker.json")
    for _ in range(2):
        with pytest.raises(FileNotFoundError):
            file.save(group_of(EXAMPLE))
    file.path.parent.mkdir()
    file.save(group_of(EXAMPLE))
    assert AgentStateFile(file.path).load() == group_of(EXAMPLE)


def test__file__is_private_and_the_only_one(path: Path) -> None:
    file = AgentStateFile(path)
    file.save(group_of(EXAMPLE))
    file.save(group_of())
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert list(path.parent.iterdir()) == [path]
    file.remove()
    file.remove()
    assert not path.exists()


def test__unreadable_file__counts_as_missing(path: Path, caplog: pytest.LogCaptureFixture) -> None:
    path.mkdir()
    assert AgentStateFile(path).load() == AgentState()
    assert f"cannot read {path}: Is a directory" in caplog.text


@pytest.mark.parametrize("newer", [{}, {"busy_since": 3.5}, {"failed_at": 4.5}, {"busy_since": 3.5, "failed_at": 4.5}])
def test__version_0_1_0__can_read_a_member_with_newer_fields(path: Path, newer: dict[str, float]) -> None:
    busy = replace(EXAMPLE, health=Health.BUSY, **newer)
    AgentStateFile(path).save(group_of(busy))
    record = json.loads(path.read_text().splitlines()[1])
    assert set(record["member"]) == set(FIELDS_OF_VERSION_0_1_0.split())
    assert record["member"]["health"] is None
    assert AgentStateFile(path).load() == group_of(busy)


def test__unknown_fields_of_a_later_version__are_ignored(path: Path) -> None:
    AgentStateFile(path).save(group_of(EXAMPLE))
    path.write_text(path.read_text().replace('"member_id"', '"added_later":1,"member_id"'))
    assert AgentStateFile(path).load() == group_of(EXAMPLE)
