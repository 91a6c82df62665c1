"""Pickles messages for the network, naming each class by a fixed "wire name" instead of its import path.

So a class may be moved or renamed, and hosts of different versions still understand each other. Version 1 of the
protocol used import paths. They are still read, because a command may meet a launcher of any version.
"""

from __future__ import annotations

import pickle
import pkgutil
from enum import Enum
from functools import cache
from io import BytesIO
from types import FunctionType
from typing import Any

from quaestor_actors.core.wire_message import (
    NEWEST_PROTOCOL_VERSION,
    MessageTable,
    rebuild_message,
)

PACKAGE_PREFIX = "quaestor_actors."

WIRE_CLASSES = {
    "Action": ("core.changes.plan:PlanAction", "core.plan"),
    "ActorView": ("actors.messages.view:ActorView", "actors.view"),
    "AgentDrainSettings": ("actors.messages.maintenance:AgentDrainSettings", ""),
    "AgentView": ("actors.messages.view:AgentView", "actors.view"),
    "Answer": ("actors.messages.user_actor:ActorAnswer", "actors.user_actor_messages"),
    "ApplyChanges": ("core.spec:ApplyChanges", ""),
    "CallQuery": ("core.call_query:CallQuery", ""),
    "CallsReply": ("actors.messages.calls:CallsReply", ""),
    "Command": ("actors.messages.agent:MemberCommand", "actors.agent_messages"),
    "CommandReply": ("actors.messages.operator:CommandReply", "actors.root_messages"),
    "CommandRequest": ("actors.messages.operator:CommandRequest", "actors.root_messages"),
    "ConfigurationReply": ("actors.messages.configuration:ConfigurationReply", ""),
    "ConfigurationRequest": ("actors.messages.configuration:ConfigurationRequest", ""),
    "ConfigurationView": ("actors.messages.view:ConfigurationView", ""),
    "CookiePhase": ("core.access.keyring:CookiePhase", ""),
    "CookieReply": ("actors.messages.maintenance:CookieReply", ""),
    "CookieRequest": ("actors.messages.maintenance:CookieRequest", ""),
    "CookieStatus": ("core.access.cookie_rotation:CookieStatus", ""),
    "CoordinationView": ("actors.messages.view:CoordinationView", "actors.view"),
    "CountedCalls": ("core.offer_question:LocationCallCounts", ""),
    "DrainReply": ("actors.messages.maintenance:DrainReply", ""),
    "DrainRequest": ("actors.messages.maintenance:DrainRequest", ""),
    "EndedCallsRequest": ("actors.messages.calls:EndedCallsRequest", ""),
    "Event": ("core.event:Event", "core.event"),
    "EventKind": ("core.event:EventKind", "core.event"),
    "EventsReply": ("actors.messages.records:EventsReply", "actors.records_messages"),
    "EventsRequest": ("actors.messages.records:EventsRequest", "actors.records_messages"),
    "FailedChange": ("core.spec:FailedChange", ""),
    "FindActor": ("actors.messages.user_actor:FindActor", "actors.user_actor_messages"),
    "FindHere": ("actors.messages.user_actor:FindActorOnThisHost", "actors.user_actor_messages"),
    "HistoryReply": ("actors.messages.maintenance:HistoryReply", ""),
    "HistoryRequest": ("actors.messages.maintenance:HistoryRequest", ""),
    "HostListEdit": ("core.hosts.list_edit:HostListEdit", ""),
    "HostListReply": ("actors.messages.maintenance:HostListReply", ""),
    "HostListRequest": ("actors.messages.maintenance:HostListRequest", ""),
    "HostVersion": ("core.hosts.list_versions:HostVersion", ""),
    "HostVersionsReply": ("actors.messages.maintenance:HostVersionsReply", ""),
    "HostVersionsRequest": ("actors.messages.maintenance:HostVersionsRequest", ""),
    "HostView": ("actors.messages.view:HostView", "actors.view"),
    "HostsReply": ("actors.messages.hosts:HostsReply", "actors.hosts_messages"),
    "HostsRequest": ("actors.messages.hosts:HostsRequest", "actors.hosts_messages"),
    "JobView": ("actors.messages.view:JobView", ""),
    "JoinTokenReply": ("actors.messages.maintenance:JoinTokenReply", ""),
    "JoinTokenRequest": ("actors.messages.maintenance:JoinTokenRequest", ""),
    "LeaderView": ("actors.messages.observer:LeaderView", ""),
    "LeaveRequest": ("actors.messages.maintenance:LeaveRequest", ""),
    "Letter": ("actors.messages.user_actor:ActorEnvelope", "actors.user_actor_messages"),
    "ListedHost": ("core.hosts.list_edit:ListedHost", ""),
    "LiveCallsRequest": ("actors.messages.calls:LiveCallsRequest", ""),
    "LoadView": ("actors.messages.view:LoadView", "actors.view"),
    "LoadsReply": ("actors.messages.loads:LoadsReply", "actors.root_messages"),
    "LoadsRequest": ("actors.messages.loads:LoadsRequest", "actors.root_messages"),
    "Located": ("actors.messages.user_actor:FindActorReply", "actors.user_actor_messages"),
    "MaintenanceReply": ("actors.messages.hosts:MaintenanceReply", ""),
    "Measurement": ("actors.messages.observer:HostMeasurement", ""),
    "MemberOutput": ("actors.messages.records:MemberOutput", "actors.records_messages"),
    "MemberSettings": ("actors.messages.operator:MemberSettings", ""),
    "MemberSettingsReply": ("actors.messages.operator:MemberSettingsReply", ""),
    "MemberSettingsRequest": ("actors.messages.operator:MemberSettingsRequest", ""),
    "MemberView": ("actors.messages.view:MemberView", "actors.view"),
    "ObservationReply": ("actors.messages.observer:ObservationReply", ""),
    "ObservationRequest": ("actors.messages.observer:ObservationRequest", ""),
    "OfferQuestion": ("core.offer_question:IsSuccessorOfferedQuery", ""),
    "OffersReply": ("actors.messages.offers:OffersReply", ""),
    "OffersRequest": ("actors.messages.offers:OffersRequest", ""),
    "OutputPosition": ("adapters.output.member_output:OutputPosition", "adapters.member_output"),
    "OutputReply": ("actors.messages.records:OutputReply", "actors.records_messages"),
    "OutputRequest": ("actors.messages.records:OutputRequest", "actors.records_messages"),
    "PlaceView": ("actors.messages.view:PlaceView", "actors.view"),
    "Plan": ("core.changes.plan:ChangePlan", "core.plan"),
    "PlanReply": ("actors.messages.operator:PlanReply", "actors.root_messages"),
    "PlanRequest": ("actors.messages.operator:PlanRequest", "actors.root_messages"),
    "PoolAnswer": ("core.pool_question:PoolAnswer", ""),
    "PortProbe": ("core.diagnosis.blocked_ports:PortProbe", ""),
    "PortProbesReply": ("actors.messages.maintenance:PortProbesReply", ""),
    "PortProbesRequest": ("actors.messages.maintenance:PortProbesRequest", ""),
    "Refused": ("actors.messages.user_actor:ActorMessageRefused", "actors.user_actor_messages"),
    "RejectionView": ("core.xds.clients:Rejection", ""),
    "RegistrationView": ("actors.messages.view:RegistrationView", "actors.view"),
    "RegistryReply": ("actors.messages.operator:RegistryReply", "actors.root_messages"),
    "RegistryRequest": ("actors.messages.operator:RegistryRequest", "actors.root_messages"),
    "RegistryView": ("actors.messages.view:RegistryView", "actors.view"),
    "ReloadReply": ("actors.messages.operator:ReloadReply", "actors.root_messages"),
    "ReloadRequest": ("actors.messages.operator:ReloadRequest", "actors.root_messages"),
    "Run": ("core.job.record:JobRun", ""),
    "RunningCallsReply": ("actors.messages.maintenance:RunningCallsReply", ""),
    "RunningCallsRequest": ("actors.messages.maintenance:RunningCallsRequest", ""),
    "ScaleReply": ("actors.messages.operator:ScaleReply", "actors.root_messages"),
    "ScaleRequest": ("actors.messages.operator:ScaleRequest", "actors.root_messages"),
    "SignalOutcome": ("core.member.signals:SignalOutcome", ""),
    "SignalReply": ("actors.messages.operator:SignalReply", ""),
    "SignalRequest": ("actors.messages.operator:SignalRequest", ""),
    "SignalResult": ("core.member.signals:SignalResult", ""),
    "SilenceRequest": ("actors.messages.maintenance:SilenceRequest", ""),
    "SilenceView": ("core.alerts.silences:SilenceView", ""),
    "Standing": ("core.hosts.finding:ActorAvailability", "core.finding"),
    "StatusDifferenceReply": ("actors.messages.status:StatusDifferenceReply", ""),
    "StatusReply": ("actors.messages.status:StatusReply", "actors.status_messages"),
    "StatusRequest": ("actors.messages.status:StatusRequest", "actors.status_messages"),
    "Step": ("actors.messages.operator:ConfigurationAction", ""),
    "Surroundings": ("actors.messages.observer:HostFacts", ""),
    "TreeDifference": ("actors.messages.status:TreeDifference", ""),
    "TreeView": ("actors.messages.view:TreeView", "actors.view"),
    "Trouble": ("core.hosts.finding:ActorUnavailableReason", "core.finding"),
    "Unscalable": ("core.changes.scaling:Unscalable", "core.scaling"),
    "UsageReply": ("actors.messages.observer:UsageReply", ""),
    "UsageRequest": ("actors.messages.observer:UsageRequest", ""),
    "XdsClientView": ("core.xds.clients:XdsClient", ""),
    "XdsClientsReply": ("actors.messages.operator:XdsClientsReply", ""),
    "XdsClientsRequest": ("actors.messages.operator:XdsClientsRequest", ""),
    "restored": ("core.wire_message:rebuild_message", "core.crossing"),
    "table": ("core.wire_message:rebuild_table", ""),
}
"""The classes that processes exchange, as `wire name: (current import path, module in protocol version 1)`.

The module is empty if version 1 did not have the class. When a class is moved or renamed, update only its import path.
"""

_WIRE_NAMES_BY_PATH = {PACKAGE_PREFIX + place: name for name, (place, _) in WIRE_CLASSES.items()}
_WIRE_NAMES_BY_V1_PATH = {
    f"{PACKAGE_PREFIX}{module}:{name}": name for name, (_, module) in WIRE_CLASSES.items() if module
}
_SENT_BY_V1_PATH = {
    name: path for path, name in _WIRE_NAMES_BY_V1_PATH.items() if name in {"StatusRequest", "restored"}
}
"""What `down` needs to end a launcher of 0.1.0. All later versions read these paths, too."""

_TABLES_BY_CLASS: dict[str | None, tuple[str, ...]] = {"TreeDifference": ("actors", "agents", "members")}
"""The fields that travel as a `MessageTable`, by the wire name of their class."""


def dumps(message: Any) -> bytes:
    """Pickle a message, or any other object that can be pickled."""
    file = BytesIO()
    _Pickler(file).dump(message)
    # From this byte after the pickle, 0.3.0 learns that it may answer with wire names.
    file.write(bytes([NEWEST_PROTOCOL_VERSION]))
    return file.getvalue()


def loads(payload: bytes) -> Any:
    """Unpickle a message. Call this only for an authenticated frame."""
    return _Unpickler(BytesIO(payload)).load()


class _Pickler(pickle.Pickler):
    """Writes a class as a call of `pkgutil.resolve_name`, which the receiver answers from `WIRE_CLASSES`."""

    def reducer_override(self, part: Any) -> Any:
        kind: type = type(part)
        if (name := _find_wire_name(kind)) in _TABLES_BY_CLASS:
            _, (_, fields) = part.__reduce__()
            tables = {each: MessageTable(fields[each]) for each in _TABLES_BY_CLASS[name] if fields[each]}
            return rebuild_message, (kind, fields | tables)
        name = _find_wire_name(part) if isinstance(part, type | FunctionType) else None
        return NotImplemented if name is None else (pkgutil.resolve_name, (_SENT_BY_V1_PATH.get(name, name),))


class _Unpickler(pickle.Unpickler):
    """Also reads what a launcher of 0.3.0 disguises as harmless calls: newer enumerations, and silences."""

    def find_class(self, module: str, name: str) -> Any:
        if (module, name) == ("pkgutil", "resolve_name"):
            return _resolve_class
        if (module, name) == ("posixpath", "basename"):
            return _resolve_enum_member
        if (module, name) == ("operator", "itemgetter"):
            return _rebuild_new_part
        place = f"{module}:{name}"
        return _resolve_class(place) if place in _WIRE_NAMES_BY_V1_PATH else super().find_class(module, name)


@cache
def _find_wire_name(kind: type | FunctionType) -> str | None:
    return _WIRE_NAMES_BY_PATH.get(f"{kind.__module__}:{kind.__qualname__}")


@cache
def _resolve_class(name: str) -> Any:
    """Return the class with this wire name, or with this import path in version 1."""
    known = WIRE_CLASSES.get(_WIRE_NAMES_BY_V1_PATH.get(name, name))
    if known is None:
        raise pickle.UnpicklingError(f"no class travels as {name}")
    return pkgutil.resolve_name(PACKAGE_PREFIX + known[0])


def _rebuild_new_part(name: str, fields: dict[str, object]) -> object:
    return rebuild_message(_resolve_class(name), fields)


def _resolve_enum_member(member_path: str) -> Enum:
    """Return the enumeration member for a wire text such as `Step/apply`."""
    kind, _, value = member_path.partition("/")
    enumeration = _resolve_class(kind)
    member: Enum = enumeration(int(value) if issubclass(enumeration, int) else value)
    return member
