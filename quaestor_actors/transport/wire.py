"""How messages travel: pickled, with a short name in place of each class that hosts and commands share.

So a class may be moved or renamed, and hosts of different versions still understand each other. Version 1 sent the
module of each class instead. Processes of version 1, and those whose version is not known yet, still get that.
"""

from __future__ import annotations

import pickle
import pkgutil
from enum import Enum
from functools import cache
from io import BytesIO
from posixpath import basename
from types import FunctionType
from typing import Any

from quaestor_actors.core.crossing import NEWEST, OLDEST

PACKAGE = "quaestor_actors."

CLASSES = {
    "Action": ("core.changes.plan:Action", "core.plan"),
    "ActorView": ("actors.messages.view:ActorView", "actors.view"),
    "AgentView": ("actors.messages.view:AgentView", "actors.view"),
    "Answer": ("actors.messages.user_actor:Answer", "actors.user_actor_messages"),
    "ApplyChanges": ("core.spec:ApplyChanges", ""),
    "Command": ("actors.messages.agent:Command", "actors.agent_messages"),
    "CommandReply": ("actors.messages.operator:CommandReply", "actors.root_messages"),
    "CommandRequest": ("actors.messages.operator:CommandRequest", "actors.root_messages"),
    "ConfigurationReply": ("actors.messages.configuration:ConfigurationReply", ""),
    "ConfigurationRequest": ("actors.messages.configuration:ConfigurationRequest", ""),
    "ConfigurationView": ("actors.messages.view:ConfigurationView", ""),
    "CoordinationView": ("actors.messages.view:CoordinationView", "actors.view"),
    "CountedCalls": ("core.offer_question:CountedCalls", ""),
    "Event": ("core.event:Event", "core.event"),
    "EventKind": ("core.event:EventKind", "core.event"),
    "EventsReply": ("actors.messages.records:EventsReply", "actors.records_messages"),
    "EventsRequest": ("actors.messages.records:EventsRequest", "actors.records_messages"),
    "FailedChange": ("core.spec:FailedChange", ""),
    "FindActor": ("actors.messages.user_actor:FindActor", "actors.user_actor_messages"),
    "FindHere": ("actors.messages.user_actor:FindHere", "actors.user_actor_messages"),
    "HostView": ("actors.messages.view:HostView", "actors.view"),
    "HostsReply": ("actors.messages.hosts:HostsReply", "actors.hosts_messages"),
    "HostsRequest": ("actors.messages.hosts:HostsRequest", "actors.hosts_messages"),
    "JobView": ("actors.messages.view:JobView", ""),
    "LeaderView": ("actors.messages.observer:LeaderView", ""),
    "Letter": ("actors.messages.user_actor:Letter", "actors.user_actor_messages"),
    "LoadView": ("actors.messages.view:LoadView", "actors.view"),
    "LoadsReply": ("actors.messages.loads:LoadsReply", "actors.root_messages"),
    "LoadsRequest": ("actors.messages.loads:LoadsRequest", "actors.root_messages"),
    "Located": ("actors.messages.user_actor:Located", "actors.user_actor_messages"),
    "Measurement": ("actors.messages.observer:Measurement", ""),
    "MemberOutput": ("actors.messages.records:MemberOutput", "actors.records_messages"),
    "MemberView": ("actors.messages.view:MemberView", "actors.view"),
    "ObservationReply": ("actors.messages.observer:ObservationReply", ""),
    "ObservationRequest": ("actors.messages.observer:ObservationRequest", ""),
    "OfferQuestion": ("core.offer_question:OfferQuestion", ""),
    "OffersReply": ("actors.messages.offers:OffersReply", ""),
    "OffersRequest": ("actors.messages.offers:OffersRequest", ""),
    "OutputPosition": ("adapters.output.member_output:OutputPosition", "adapters.member_output"),
    "OutputReply": ("actors.messages.records:OutputReply", "actors.records_messages"),
    "OutputRequest": ("actors.messages.records:OutputRequest", "actors.records_messages"),
    "PlaceView": ("actors.messages.view:PlaceView", "actors.view"),
    "Plan": ("core.changes.plan:Plan", "core.plan"),
    "PlanReply": ("actors.messages.operator:PlanReply", "actors.root_messages"),
    "PlanRequest": ("actors.messages.operator:PlanRequest", "actors.root_messages"),
    "Refused": ("actors.messages.user_actor:Refused", "actors.user_actor_messages"),
    "RejectionView": ("actors.messages.view:RejectionView", ""),
    "RegistrationView": ("actors.messages.view:RegistrationView", "actors.view"),
    "RegistryReply": ("actors.messages.operator:RegistryReply", "actors.root_messages"),
    "RegistryRequest": ("actors.messages.operator:RegistryRequest", "actors.root_messages"),
    "RegistryView": ("actors.messages.view:RegistryView", "actors.view"),
    "ReloadReply": ("actors.messages.operator:ReloadReply", "actors.root_messages"),
    "ReloadRequest": ("actors.messages.operator:ReloadRequest", "actors.root_messages"),
    "Run": ("core.job.record:Run", ""),
    "ScaleReply": ("actors.messages.operator:ScaleReply", "actors.root_messages"),
    "ScaleRequest": ("actors.messages.operator:ScaleRequest", "actors.root_messages"),
    "Standing": ("core.hosts.finding:ActorStanding", "core.finding"),
    "StatusReply": ("actors.messages.status:StatusReply", "actors.status_messages"),
    "StatusRequest": ("actors.messages.status:StatusRequest", "actors.status_messages"),
    "Step": ("actors.messages.launcher:Step", ""),
    "Surroundings": ("actors.messages.observer:Surroundings", ""),
    "TreeView": ("actors.messages.view:TreeView", "actors.view"),
    "Trouble": ("core.hosts.finding:Trouble", "core.finding"),
    "Unscalable": ("core.changes.scaling:Unscalable", "core.scaling"),
    "UsageReply": ("actors.messages.observer:UsageReply", ""),
    "UsageRequest": ("actors.messages.observer:UsageRequest", ""),
    "XdsClientView": ("actors.messages.view:XdsClientView", ""),
    "XdsClientsReply": ("actors.messages.operator:XdsClientsReply", ""),
    "XdsClientsRequest": ("actors.messages.operator:XdsClientsRequest", ""),
    "restored": ("core.crossing:restored", "core.crossing"),
}
"""For the name of each class: its present place, and the module in which version 1 had it under this name, if it did.

When a class is moved or renamed, only the first column changes.
"""

_NAMES = {PACKAGE + place: name for name, (place, _) in CLASSES.items()}
_VERSION_1 = {f"{PACKAGE}{module}:{name}": name for name, (_, module) in CLASSES.items() if module}
_NEWER: frozenset[str | None] = frozenset(name for name, (_, module) in CLASSES.items() if not module)
"""Classes that version 1 does not have."""

_TEXTS_IN_VERSION_1 = frozenset({f"{PACKAGE}core.live_entry:Standing"})
"""Enumerations of version 1, which sent their members where the message has a text."""

UNHEARD = 0
"""The version of a receiver that has sent nothing yet. It gets the names of version 1, and every part."""

_END = pickle.STOP[0]
"""The last byte of a message of version 1. Later messages end with the newest version that the sender understands."""


def dumps(message: Any, version: int) -> bytes:
    """Return a message as bytes.

    Args:
        message: any object that can be pickled.
        version: the newest version that the receiver is known to understand, or `UNHEARD`.
    """
    file = BytesIO()
    _Pickler(file, version).dump(message)
    # Version 1 ignores bytes after the end of the pickle.
    file.write(bytes([NEWEST]))
    return file.getvalue()


def loads(payload: bytes) -> tuple[Any, int]:
    """Return a message, and the newest version that its sender understands. Call it only for a genuine frame."""
    return _Unpickler(BytesIO(payload)).load(), OLDEST if payload[-1] == _END else payload[-1]


class _Pickler(pickle.Pickler):
    """Writes a class as a call of `pkgutil.resolve_name`. Version 1 makes that call; later versions use the table.

    In the same way, a member of an enumeration that version 1 does not have is a call of `posixpath.basename`. From
    that, version 1 gets the value as a text, and later versions get the member.
    """

    def __init__(self, file: BytesIO, version: int) -> None:
        super().__init__(file)
        self._version = version

    def reducer_override(self, part: Any) -> Any:
        kind: type = type(part)
        name = None if self._version > 1 else _name_of(kind)
        if name in _NEWER and isinstance(part, Enum):
            return basename, (f"{name}/{part.value}",)
        if name in _NEWER and self._version != UNHEARD:
            # The part belongs to a field that version 1 ignores. For an unknown class it would refuse the message.
            return type(None), ()
        name = _name_of(part) if isinstance(part, type | FunctionType) else None
        if name is None:
            return NotImplemented
        return pkgutil.resolve_name, (name if self._version > 1 else _place_in_version_1(name),)


class _Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        if (module, name) == ("pkgutil", "resolve_name"):
            return _named
        if (module, name) == ("posixpath", "basename"):
            return _member_named
        place = f"{module}:{name}"
        if place in _TEXTS_IN_VERSION_1:
            return str
        return _named(place) if place in _VERSION_1 else super().find_class(module, name)


@cache
def _name_of(kind: type | FunctionType) -> str | None:
    return _NAMES.get(f"{kind.__module__}:{kind.__qualname__}")


@cache
def _named(name: str) -> Any:
    """Return the class with this short name, or with this place in version 1."""
    known = CLASSES.get(_VERSION_1.get(name, name))
    if known is None:
        raise pickle.UnpicklingError(f"no class travels as {name}")
    return pkgutil.resolve_name(PACKAGE + known[0])


def _member_named(text: str) -> Enum:
    """Return the member of an enumeration, as in `Step/apply`."""
    kind, _, value = text.partition("/")
    member: Enum = _named(kind)(value)
    return member


def _place_in_version_1(name: str) -> str:
    return name if name in _NEWER else f"{PACKAGE}{CLASSES[name][1]}:{name}"
