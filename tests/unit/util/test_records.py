"""Records follow their annotations, and keep the keys that the releases have stored."""

from __future__ import annotations

import json
from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, NamedTuple

import pytest

from quaestor_actors.adapters.records.alert_file import SavedAlerts, SavedReceiver
from quaestor_actors.adapters.records.lease_file import SavedLease
from quaestor_actors.adapters.records.runtime_directory import ActorSystemRecord
from quaestor_actors.adapters.records.term_file import SavedLeaseTerm
from quaestor_actors.core.agent.state import AgentState, MovedMemberState, Rollout
from quaestor_actors.core.agent.trial import Trial
from quaestor_actors.core.alerts.crashes import CrashSeries
from quaestor_actors.core.alerts.delivery import PendingNotification
from quaestor_actors.core.alerts.incidents import Incident
from quaestor_actors.core.alerts.message import AlertMessage
from quaestor_actors.core.alerts.silences import SilenceView
from quaestor_actors.core.backup.contents import Backup
from quaestor_actors.core.etcd.founding import EtcdHostReport
from quaestor_actors.core.event import Event
from quaestor_actors.core.hosts.admission import Admission
from quaestor_actors.core.hosts.agreement import Agreement, HostConfigRecord
from quaestor_actors.core.hosts.grants import HostLease
from quaestor_actors.core.hosts.list_edit import ListedHost
from quaestor_actors.core.hosts.list_versions import HostVersion
from quaestor_actors.core.hosts.step_record import RecordedOneOffRun
from quaestor_actors.core.job.record import DueRun, JobHistory, JobRun
from quaestor_actors.core.member.state import Member
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.registry.store_keys import LeaseOwner
from quaestor_actors.core.restart import Takeovers
from quaestor_actors.core.spec import Floating
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import INLINE, NOT_STORED, Key


class Colour(StrEnum):
    RED = "red"


class Point(NamedTuple):
    x: int
    y: float


@dataclass(frozen=True, slots=True)
class Part:
    size: Annotated[int, Key("part_size")] = 0
    cache: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    name: str
    colour: Annotated[Colour | None, Key("hue")] = None
    tags: frozenset[str] = frozenset()
    paths: Mapping[str, tuple[Point, ...]] | None = None
    part: Annotated[Part, INLINE] = Part()
    scratch: Annotated[int, NOT_STORED] = 0


def test__record__is_stored_as_its_annotations_say() -> None:
    kept = {"name": "a", "colour": Colour.RED, "tags": frozenset("cb"), "paths": {"p": (Point(1, 2.5),)}}
    text = records.dumps(Sample(**kept, part=Part(3, cache=4), scratch=5))
    assert json.loads(text) == {
        "name": "a",
        "hue": "red",
        "tags": ["b", "c"],
        "paths": {"p": [[1, 2.5]]},
        "part_size": 3,
    }
    assert records.loads(Sample, text) == Sample(**kept, part=Part(3))


def test__other_versions__may_have_more_or_fewer_keys() -> None:
    assert records.decode(Sample, {"name": "a", "added_later": 1}) == Sample(name="a")


@pytest.mark.parametrize(
    "damage", [{"name": 1}, {"hue": "blue"}, {"tags": "ab"}, {"paths": []}, {"paths": {"p": [[1]]}}, {"part_size": "3"}]
)
def test__value_of_another_type__is_damage(damage) -> None:
    with pytest.raises(records.DAMAGED):
        records.decode(Sample, {"name": "a"} | damage)


@pytest.mark.parametrize("document", [{}, [], None, "name"])
def test__document_without_a_required_key__is_damage(document) -> None:
    with pytest.raises(records.DAMAGED):
        records.decode(Sample, document)


RELEASED_KEYS = {
    ActorSystemRecord: "admin_port root_address configuration address cookie_file host configured_as logs boot code",
    Admission: "host address nonce expires_at",
    AgentState: """phase reason restarts held retired rollout unconfirmed former_calls kept has_completed
        dependencies_away has_time_limit trial""",
    Agreement: "counts changed records",
    AlertMessage: "id action kind cluster host summary reason output since duration command link",
    Backup: "taken_at cluster only_group source is_local highest groups",
    CrashSeries: "since last_at counted_at intervals_s",
    DueRun: "at reason is_patient",
    EtcdHostReport: "standing ticket founders member cluster hosts members invited",
    Event: "at kind subject before after reason pid incarnation failed restarts run exit_code duration_s",
    Floating: "agent count spread prefer",
    HostConfigRecord: "hosts floating dropped earlier",
    HostLease: "lease ends_at",
    HostVersion: "name host number is_for_all_hosts",
    Incident: "subjects kind since name open view reporters",
    JobHistory: "schedule covered runs due paused verdict succeeded_at totals",
    JobRun: "number outcome at due_at host duration_s exit_code reason output",
    LeaseOwner: "cluster host pid",
    ListedHost: "name address admin_port",
    MovedMemberState: "stopped completed drained",
    PendingNotification: "number message at tries problem",
    ProcessId: "pid start_ticks",
    RecordedOneOffRun: "number digest host outcome error",
    Rollout: "reason left under_way aborted number",
    SavedAlerts: "receivers hosts crashes",
    SavedLease: "lease ttl_s carried",
    SavedLeaseTerm: "term margin_s agents",
    SavedReceiver: "incidents letters",
    SilenceView: "agent host until by comment changed_at replaced_until",
    Member: """member_id state reason since incarnation retired process port foreign fingerprint configured
        wanted planned forced afterwards drained completed cause failures failed_starts failed_checks health check
        check_pending deadline recycle_at due idle_watched busy_since failed_at failing_since crashed_at has_failed_run
        load_unknown watchdog due_at""",
    Takeovers: "count first_at last_at",
    Trial: "number taken attempts served proven stopped stage released most",
}


def list_keys(kind: type, *, is_inline: bool = False) -> set[str]:
    stored = records._list_stored_fields(kind, is_inline=is_inline)
    return set().union(
        *(list_keys(each.kind, is_inline=True) if each.key is INLINE else {each.key.name} for each in stored)
    )


@pytest.mark.parametrize("kind", RELEASED_KEYS, ids=lambda kind: kind.__name__)
def test__renamed_field__keeps_its_stored_key(kind: type) -> None:
    assert list_keys(kind) >= set(RELEASED_KEYS[kind].split())
