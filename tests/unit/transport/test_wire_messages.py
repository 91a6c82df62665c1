"""Messages between hosts of different versions: checks of the rules in docs/internals/design.md."""

from __future__ import annotations

import base64
import dataclasses
import pickletools
import pkgutil
import re
import types
import typing
from collections.abc import Iterator
from enum import Enum
from pathlib import Path
from typing import Any

import pytest
from support.golden import expect_golden
from thespian.actors import ActorAddress

from quaestor_actors.actors.messages import calls as calls_messages
from quaestor_actors.actors.messages import configuration as configuration_messages
from quaestor_actors.actors.messages import loads as loads_messages
from quaestor_actors.actors.messages import observer as observer_messages
from quaestor_actors.actors.messages import offers as offers_messages
from quaestor_actors.actors.messages import operator as operator_messages
from quaestor_actors.actors.messages import records as records_messages
from quaestor_actors.actors.messages import status as status_messages
from quaestor_actors.actors.messages import user_actor as user_actor_messages
from quaestor_actors.actors.messages import view
from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.actors.messages.hosts import MaintenanceReply, MaintenanceRequest
from quaestor_actors.adapters.output.member_output import OutputPosition
from quaestor_actors.core import wire_message
from quaestor_actors.core.changes.plan import ChangePlan
from quaestor_actors.core.changes.scaling import Unscalable
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.hosts.finding import ActorAvailability, ActorUnavailableReason
from quaestor_actors.core.job.record import JobRun
from quaestor_actors.core.member.signals import SignalOutcome
from quaestor_actors.core.wire_message import WireMessage, explain_protocol_mismatch, rebuild_message
from quaestor_actors.transport import wire
from quaestor_actors.transport.sealing import RejectedFrameError
from quaestor_actors.transport.transport import _unpickle

GOLDEN = Path(__file__).parent / "golden"
RECORDED = GOLDEN / "wire-messages-1.txt"
"""Messages as hosts of version 1 send them, each with the values of `example`. They must never change."""
FIRST_CONTACTS = GOLDEN / "wire-messages-0.3.0.txt"
"""The same for what 0.3.0 disguises for a receiver of an unknown version: a silence, and a newer enumeration."""

WIRE_NAMES = {pkgutil.resolve_name(f"quaestor_actors.{place}"): name for name, (place, _) in wire.WIRE_CLASSES.items()}

BETWEEN_HOSTS = (
    *(
        each
        for each in WIRE_NAMES
        if isinstance(each, type) and issubclass(each, MaintenanceRequest | MaintenanceReply)
    ),
    status_messages.StatusRequest,
    status_messages.StatusReply,
    status_messages.StatusDifferenceReply,
    operator_messages.CommandRequest,
    operator_messages.CommandReply,
    operator_messages.ScaleRequest,
    operator_messages.ScaleReply,
    operator_messages.SignalRequest,
    operator_messages.SignalReply,
    loads_messages.LoadsRequest,
    loads_messages.LoadsReply,
    calls_messages.LiveCallsRequest,
    calls_messages.EndedCallsRequest,
    calls_messages.CallsReply,
    operator_messages.XdsClientsRequest,
    operator_messages.XdsClientsReply,
    records_messages.EventsRequest,
    records_messages.EventsReply,
    records_messages.OutputRequest,
    records_messages.OutputReply,
    configuration_messages.ConfigurationRequest,
    configuration_messages.ConfigurationReply,
    observer_messages.ObservationRequest,
    observer_messages.ObservationReply,
    observer_messages.UsageRequest,
    observer_messages.UsageReply,
    offers_messages.OffersRequest,
    offers_messages.OffersReply,
    user_actor_messages.FindActorOnThisHost,
    user_actor_messages.FindActorReply,
    user_actor_messages.ActorEnvelope,
    user_actor_messages.ActorAnswer,
    user_actor_messages.ActorMessageRefused,
)
"""The messages between roots and actors of different hosts. The classes of their fields travel with them."""

NAMES = {
    **vars(view),
    **{each.__name__: each for each in WIRE_NAMES},
    **{each.__name__: each for each in (MemberCommand, OutputPosition, Event, ChangePlan, JobRun, Unscalable)},
    **{each.__name__: each for each in (ActorAvailability, ActorUnavailableReason, ActorAddress)},
}
"""Names in annotations that only type checkers import."""

AT_HOME = {EventKind.PEERS}
"""Values that no host sends: only the peers daemon writes such events, into a log of its own."""


def hints(kind: type[WireMessage]) -> dict[str, Any]:
    return typing.get_type_hints(kind, localns=NAMES)


def named(hint: Any) -> Iterator[Any]:
    """Yield the classes that an annotation names."""
    if typing.get_args(hint):
        for each in typing.get_args(hint):
            yield from named(each)
    elif isinstance(hint, type) and hint not in {type(None), types.EllipsisType}:
        yield hint


def parts(kind: type[Any], found: dict[type[Any], None] | None = None) -> dict[type[Any], None]:
    """Return a class, and all classes that its fields may contain."""
    found = {} if found is None else found
    if kind not in found:
        found[kind] = None
        for hint in hints(kind).values() if dataclasses.is_dataclass(kind) or typing.is_typeddict(kind) else ():
            for each in named(hint):
                parts(each, found)
    return found


ALL = list(dict.fromkeys(each for kind in BETWEEN_HOSTS for each in parts(kind)))
MESSAGES: list[type[WireMessage]] = [each for each in ALL if dataclasses.is_dataclass(each)]
DEFAULTS = [
    (kind, field.name)
    for kind in MESSAGES
    for field in dataclasses.fields(kind)
    if field.default is not dataclasses.MISSING or field.default_factory is not dataclasses.MISSING
]


def travelling(kind: type[Enum]) -> list[Any]:
    """Return the values of an enumeration that hosts send."""
    return [each for each in kind if each not in AT_HOME]


def example(hint: Any) -> Any:
    """Return a value that fits an annotation, but never a default."""
    if typing.get_origin(hint) is tuple:
        each, *rest = typing.get_args(hint)
        return tuple(example(one) for one in ([each] if rest == [...] else [each, *rest]))
    kinds = [each for each in typing.get_args(hint) or (hint,) if each is not type(None)]
    kind = kinds[0]
    if dataclasses.is_dataclass(kind) or typing.is_typeddict(kind):
        return kind(**{name: example(each) for name, each in hints(kind).items()})
    if isinstance(kind, type) and issubclass(kind, Enum):
        return travelling(kind)[-1]
    if typing.get_origin(kind) is tuple:
        return example(kind)
    return {str: "text", int: 7, float: 1.5, bool: True, bytes: b"octets", ActorAddress: ActorAddress(None)}[kind]


def fields_of(message: WireMessage) -> dict[str, Any]:
    _, (_, fields) = message.__reduce__()
    return fields


def agrees(found: Any, expected: Any) -> bool:
    """Return whether two values are equal, but for fields with a default: they may be newer than the record."""
    if isinstance(found, tuple):
        return all(agrees(one, other) for one, other in zip(found, expected, strict=True))
    if not isinstance(found, WireMessage):
        return bool(found == expected)
    fields = {field.name: (getattr(found, field.name), field.default) for field in dataclasses.fields(found)}
    return all(value == default or agrees(value, getattr(expected, name)) for name, (value, default) in fields.items())


def on_the_wire(kind: type[WireMessage], fields: dict[str, Any]) -> bytes:
    """Return a message as a host sends it whose class has these fields."""

    class Sent:
        def __reduce__(self) -> tuple[Any, Any]:
            return rebuild_message, (kind, fields)

    return wire.dumps(Sent())


def places_in(recorded: bytes) -> set[str]:
    """Return the classes that a message of version 1 names, as `module:class`."""
    texts: list[str] = []
    found = set()
    for operation, argument, _ in pickletools.genops(recorded):
        if operation.name == "STACK_GLOBAL":
            found.add(f"{texts[-2]}:{texts[-1]}")
        elif isinstance(argument, str):
            texts.append(argument)
    return {place for place in found if place.startswith("quaestor_actors.")}


def test__classes_between_hosts__all_travel_by_name() -> None:
    plain = (str, int, float, bool, bytes, dict, ActorAddress)
    assert [each for each in ALL if not issubclass(each, (*plain, Enum, WireMessage))] == []


def test__classes_between_hosts__have_changed_only_by_the_rules() -> None:
    """If it fails for a new field, give it a default and rewrite the list; else see docs/internals/design.md."""
    wire_names = {kind.__name__: name for kind, name in WIRE_NAMES.items()}
    lines = [f"protocol {wire_message.OLDEST_PROTOCOL_VERSION} to {wire_message.NEWEST_PROTOCOL_VERSION}"]
    for kind in sorted(MESSAGES, key=WIRE_NAMES.__getitem__):
        lines.append(WIRE_NAMES[kind])
        for field in dataclasses.fields(kind):
            needed = "" if (kind, field.name) in DEFAULTS else ", needed"
            hint = re.sub(r"\w+", lambda word: wire_names.get(word[0], word[0]), str(field.type))
            lines.append(f"    {field.name}: {hint}{needed}")
    lines += [
        f"{WIRE_NAMES[kind]}: {', '.join(travelling(kind))}"
        for kind in (MemberCommand, EventKind, ActorUnavailableReason, SignalOutcome)
    ]
    expect_golden(GOLDEN / "wire-messages.txt", "\n".join(lines))


@pytest.mark.parametrize("line", RECORDED.read_text().splitlines(), ids=lambda line: line.split()[0])
def test__message_of_version_1__is_understood(line: str) -> None:
    name, recorded = line.split()
    found = wire.loads(base64.b64decode(recorded))
    assert WIRE_NAMES[type(found)] == name
    assert agrees(found, example(type(found)))


def test__status_request__names_its_classes_as_version_1_does() -> None:
    (line,) = (each for each in RECORDED.read_text().splitlines() if each.startswith("StatusRequest "))
    recorded = base64.b64decode(line.split()[1])
    places = places_in(recorded)
    assert {text for _, text, _ in pickletools.genops(wire.dumps(wire.loads(recorded))) if text in places} == places


@pytest.mark.parametrize("line", FIRST_CONTACTS.read_text().splitlines(), ids=lambda line: line.split()[0])
def test__message_of_0_3_0_to_an_unknown_receiver__is_understood(line: str) -> None:
    found = wire.loads(base64.b64decode(line.split()[1]))
    assert agrees(found, example(type(found)))


@pytest.mark.parametrize("kind", MESSAGES, ids=lambda kind: kind.__name__)
def test__message__arrives_unchanged_and_says_its_version(kind: type[WireMessage]) -> None:
    sent = wire.dumps(message := example(kind))
    assert (wire.loads(sent), sent[-1]) == (message, wire_message.NEWEST_PROTOCOL_VERSION)


@pytest.mark.parametrize("kind", MESSAGES, ids=lambda kind: kind.__name__)
def test__message__names_no_module_of_today(kind: type[WireMessage]) -> None:
    texts = {text for _, text, _ in pickletools.genops(wire.dumps(example(kind))) if "quaestor" in str(text)}
    assert texts <= {"quaestor_actors.core.crossing:restored", "quaestor_actors.actors.status_messages:StatusRequest"}


@pytest.mark.parametrize("kind", MESSAGES, ids=lambda kind: kind.__name__)
def test__message_of_the_next_version__loses_only_its_new_field(kind: type[WireMessage]) -> None:
    message = example(kind)
    assert wire.loads(on_the_wire(kind, {"first_of_all": ("new",), **fields_of(message)})) == message


@pytest.mark.parametrize(("kind", "name"), DEFAULTS, ids=lambda value: getattr(value, "__name__", value))
def test__message_of_the_last_version__gets_the_default_of_a_missing_field(kind: type[WireMessage], name: str) -> None:
    fields = fields_of(example(kind))
    del fields[name]
    found = wire.loads(on_the_wire(kind, fields))
    field = next(each for each in dataclasses.fields(kind) if each.name == name)
    default = field.default_factory() if field.default is dataclasses.MISSING else field.default
    assert fields_of(found) == {**fields, name: default}


def test__table_of_another_version__loses_new_columns_and_gets_defaults() -> None:
    places = [view.PlaceView(member=name, host="a1", claimed_by="") for name in "AB"]
    rebuild, (kind, count, columns) = wire_message.MessageTable(places).__reduce__()
    assert rebuild(kind, count, {"first_of_all": [1, 2], **columns}) == tuple(places)
    agents = rebuild(view.AgentView, 2, {"agent": ["A", "B"], "phase": [""], "reason": [""], "waits_for": [()]})
    assert agents == tuple(view.AgentView(agent=name, phase="", reason="", waits_for=()) for name in "AB")
    with pytest.raises(TypeError):
        rebuild(kind, count, {"member": ["A", "B"]})


@pytest.mark.parametrize(
    ("payload", "why"),
    [
        (
            wire.dumps((ActorAddress(None), example(status_messages.StatusRequest))).replace(
                b"StatusRequest", b"StatusQuestio"
            ),
            "a message that is not known here (UnpicklingError)",
        ),
        (
            on_the_wire(status_messages.StatusReply, {"request_id": "1"}),
            "a message that is not known here (TypeError)",
        ),
    ],
    ids=["unknown class", "missing field"],
)
def test__unreadable_message__is_refused_with_a_line(payload: bytes, why: str) -> None:
    with pytest.raises(RejectedFrameError) as refused:
        _unpickle(payload)
    assert str(refused.value) == why


@pytest.mark.parametrize(
    ("spoken", "trouble"),
    [
        ((1, 3), ""),
        ((3, 4), ""),
        (None, "speaks version 1 of the messages between hosts, this one 3 to 4"),
        ("nonsense", "speaks version 1 of the messages between hosts, this one 3 to 4"),
        ((1, 2), "speaks versions 1 to 2 of the messages between hosts, this one 3 to 4"),
        ((5, 6), "speaks versions 5 to 6 of the messages between hosts, this one 3 to 4"),
    ],
)
def test__host_of_another_version(spoken: object, trouble: str) -> None:
    assert explain_protocol_mismatch(spoken) == trouble
