"""Lists the values that differ between two specifications, as the configuration files name them.

The values are in the units of the files.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import MISSING, Field, fields, is_dataclass, replace
from difflib import SequenceMatcher
from enum import Enum
from itertools import groupby
from typing import Any, Final, NamedTuple

from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.core.gateway_routes import list_routes
from quaestor_actors.core.keys.declaration import ConfigKey, ValueDisplayStyle
from quaestor_actors.core.keys.sections import KEY_SECTIONS
from quaestor_actors.core.location import join_address
from quaestor_actors.core.probe import ProbeSpec
from quaestor_actors.core.secrets.configuration_masking import (
    NEW_SECRET_MASK,
    SECRET_MASK,
    is_last_line_of_base64_secret,
    mask_secrets_in_change,
)
from quaestor_actors.core.spec import (
    KEY_VALUE_STORE,
    NEVER,
    UNLIMITED,
    ActorSpec,
    AgentSpec,
    BalancerSpec,
    ClusterSpec,
    Floating,
    HostSpec,
    ReceiverSpec,
    RestartSpec,
    ServiceSpec,
    StopSpec,
    StoreSpec,
)
from quaestor_actors.util.data_classes import dataclass

PlainValue = str | int | float | tuple[str | int, ...] | None
ValueChange = tuple[str, PlainValue, PlainValue]
"""A changed configuration key, with its old and its new value.

None means that the key is not set. `SECRET_MASK` replaces secrets.
"""

_MAX_WHOLE: Final = 30
"""A plan abridges a longer value."""
_MAX_UNCHANGED: Final = 12
"""It abridges a longer unchanged part of such a value."""
_MAX_TEXT: Final = 200

_TOKEN: Final = re.compile(r"\s+|/?[^\s/]+|/")
"""Texts are compared by words and path segments."""


@dataclass(frozen=True, slots=True)
class _Secret:
    value: object


class _CommandLine(str):
    """A command line, which may contain passwords that must be masked."""

    __slots__ = ()


def _mark_secrets(values: Iterable[tuple[str, object]] | Mapping[str, object]) -> dict[str, _Secret]:
    return {name: _Secret(value) for name, value in dict(values).items()}


def _mark_env_file(variables: Iterable[tuple[str, str]]) -> dict[str, _Secret]:
    named = [(name, value) for name, value in variables if not is_last_line_of_base64_secret(name, value)]
    rests = tuple(sorted({*variables} - {*named}))
    return _mark_secrets([*named, *([(SECRET_MASK, rests)] if rests else [])])


def _format_rlimits(limits: Iterable[tuple[str, int]]) -> dict[str, str | int]:
    return {name: "unlimited" if limit == UNLIMITED else limit for name, limit in limits}


def _by_type(agents: Iterable[AgentSpec]) -> dict[str, AgentSpec]:
    """Return the agents by their type, with an index for repeated types, as in `Worker[1]`."""
    named: dict[str, AgentSpec] = {}
    for agent in agents:
        alike = sum(each.agent_type == agent.agent_type for each in named.values())
        named[f"{agent.agent_type}[{alike}]" if alike else agent.agent_type] = agent
    return named


def _static_by_type(agents: Iterable[AgentSpec]) -> dict[str, AgentSpec]:
    # These have no processes: their count is derived from their ports.
    return _by_type(replace(agent, process_count=1) for agent in agents)


def _stores_by_name(stores: Sequence[StoreSpec]) -> dict[str, StoreSpec]:
    return {f"{KEY_VALUE_STORE}[{at}]" if at else KEY_VALUE_STORE: store for at, store in enumerate(stores)}


def _mark_command(command: str | Sequence[str]) -> _CommandLine:
    return _CommandLine(command if isinstance(command, str) else shlex.join(command))


def _by_name(
    items: Iterable[tuple[str, object] | ActorSpec | HostSpec | ReceiverSpec | ServiceSpec],
) -> dict[str, object]:
    return dict(each if isinstance(each, tuple) else (each.name, each) for each in items)


_Converter = Callable[[Any], object]

_CONVERTERS: Final[Mapping[ValueDisplayStyle, _Converter | None]] = {
    ValueDisplayStyle.PLAIN: None,
    ValueDisplayStyle.OCTAL: "{:03o}".format,
    ValueDisplayStyle.COMMAND_LINE: _mark_command,
    ValueDisplayStyle.SECRET: _Secret,
    ValueDisplayStyle.SECRET_BY_NAME: _mark_secrets,
    ValueDisplayStyle.ENV_FILE: _mark_env_file,
    ValueDisplayStyle.RLIMITS: _format_rlimits,
    ValueDisplayStyle.LIMIT_OF_FAILURES: lambda limit: "never" if limit == NEVER else limit,
    ValueDisplayStyle.ENDPOINTS: lambda endpoints: tuple(join_address(*each) for each in endpoints),
    ValueDisplayStyle.BY_NAME: _by_name,
}


class _Label(NamedTuple):
    """How a plan shows a field of a specification."""

    name: str
    """Empty to show its subfields without a prefix."""
    convert: _Converter | None = None
    """To the value's form in the file."""


def _label_key(key: ConfigKey[object]) -> _Label:
    if key.unit != 1:
        return _Label(key.name, lambda value: value / key.unit)
    return _Label(key.name, _CONVERTERS[key.display])


_SUBFIELDS: Final = _Label("")

FIELD_LABELS: Final[Mapping[tuple[type, str], _Label | None]] = {
    **{place: _label_key(key) for kind in KEY_SECTIONS for key in kind.list_keys() for place in key.fills.items()},
    (ClusterSpec, "host"): _Label("--host"),
    (ClusterSpec, "remote_queues"): _Label("services with a queue"),
    (ServiceSpec, "is_http"): _Label("members speak only HTTP"),
    (ClusterSpec, "balancer"): _Label("loadBalancerConfig"),
    (ClusterSpec, "agents"): _Label("", _by_type),
    (ClusterSpec, "static_agents"): _Label("", _static_by_type),
    (ClusterSpec, "stores"): _Label("", _stores_by_name),
    (BalancerSpec, "agents"): _Label("", _static_by_type),
    (AgentSpec, "release"): _Label("release"),
    (ProbeSpec, "links"): _Label("release of probeCommand", lambda links: links[0][1] if links else None),
    (AgentSpec, "missing_env_file"): _Label("missing envFile"),
    (ActorSpec, "release"): _Label("release"),
    (ActorSpec, "folder"): _Label("folder"),
    **{(AgentSpec, name): _SUBFIELDS for name in ("tls", "output", "probe", "restart", "stop", "recycling", "job")},
    **{(kind, "intensity"): _SUBFIELDS for kind in (ClusterSpec, RestartSpec, ActorSpec)},
    (RestartSpec, "backoff"): _SUBFIELDS,
    (StoreSpec, "tls"): _SUBFIELDS,
    **{(AgentSpec, name): None for name in ("agent_type", "numbers", "tokens")},
    **{(kind, "name"): None for kind in (HostSpec, ReceiverSpec, ActorSpec, ServiceSpec)},
    (StopSpec, "waits_without_load_report"): _Label("drainSeconds is set"),
    (Floating, "agent"): None,
    **{(GatewaySpec, name): None for name in ("service", "scope", "path_prefix")},
    (GatewaySpec, "max_call_s"): _Label("maxCallSeconds"),
    (GatewaySpec, "max_waiting_calls"): _Label("maxWaitingCalls"),
    (GatewaySpec, "cancels_on_disconnect"): _Label("cancelOnDisconnect"),
    (GatewaySpec, "probe_paths"): _Label("probePath"),
    (GatewaySpec, "loading_s"): _Label("seconds of retryWhenNotReady"),
    (GatewaySpec, "balancer"): _Label("balancer"),
    (GatewaySpec, "other_balancers"): _Label("other balancers"),
    (GatewaySpec, "balancer_tls"): _Label("TLS to the balancer"),
    (GatewaySpec, "member_tls"): _Label("TLS to the members"),
}
"""The label under which a plan shows each field of a spec class, or None if the field is hidden.

The key is the class and the field's name. Most fields are labelled with the configuration key that sets them. `release`
(the directory behind a link) and `folder` (the directory with the configuration) are not configuration keys, but users
know these words.
"""


def diff_specs(
    old: Any, new: Any, *, without: Container[str] = (), only: Container[str] | None = None
) -> tuple[ValueChange, ...]:
    """Return the changed values between two specifications of one class. `without` and `only` name fields."""
    chosen = (each for each in fields(new) if each.name not in without and (only is None or each.name in only))
    return tuple(change for each in chosen for change in _diff_field("", each, old, new))


def diff_gateways(old: Sequence[GatewaySpec], new: Sequence[GatewaySpec]) -> Iterator[ValueChange]:
    """Yield the changes in the services of a gateway: in their routes, and in their other settings."""
    before, after = ({each.name: each for each in specs} for specs in (old, new))
    for name in before | after:
        first, second = before.get(name), after.get(name)
        if _describe_routes(first) != _describe_routes(second):
            yield f"routes of {name}", _describe_routes(first), _describe_routes(second)
        if first is not None and second is not None:
            for key, was, now in diff_specs(first, second, without={"models"}):
                yield f"gateway of {name}.{key}", was, now


def _describe_routes(spec: GatewaySpec | None) -> str | None:
    routes = () if spec is None else list_routes(spec.models, spec.path_prefix)
    return ", ".join(value or "the rest" for _, value in routes) or None


def _diff_field(path: str, field: Field[Any], old: Any, new: Any) -> Iterator[ValueChange]:
    """Yield the changes in one field of two specifications; one of them may be None."""
    if not field.compare or (label := FIELD_LABELS[type(old if new is None else new), field.name]) is None:
        return
    before, after = (_default_of(field) if spec is None else getattr(spec, field.name) for spec in (old, new))
    if before == after:
        return
    if label.convert is not None:
        before, after = (None if value is None else label.convert(value) for value in (before, after))
    yield from _diff_values(".".join(filter(None, (path, label.name))), before, after)


def _default_of(field: Field[Any]) -> Any:
    if field.default_factory is not MISSING:
        return field.default_factory()
    return None if field.default is MISSING else field.default


def _diff_values(path: str, before: Any, after: Any) -> Iterator[ValueChange]:
    one = before if after is None else after
    if before == after:
        return
    if isinstance(one, _Secret):
        yield path, None if before is None else SECRET_MASK, None if after is None else NEW_SECRET_MASK
    elif isinstance(one, _CommandLine):
        yield path, *mask_secrets_in_change(before or "", after or "")
    elif isinstance(one, Mapping):
        before, after = before or {}, after or {}
        for name in {**before, **after}:
            yield from _diff_values(f"{path}.{name}" if path else name, before.get(name), after.get(name))
    elif is_dataclass(one):
        for field in fields(one):
            yield from _diff_field(path, field, before, after)
    else:
        yield path, _to_plain(before), _to_plain(after)


def _to_plain(value: Any) -> PlainValue:
    """Convert a value to built-in types, which processes of every version can read."""
    if isinstance(value, float):
        return int(value) if value == int(value) else value
    plain: PlainValue = value.value if isinstance(value, Enum) else value
    return plain


def describe_changes(changes: Iterable[ValueChange]) -> str:
    """Of long values, the text has only the parts that differ."""
    texts = []
    for mapping, group in groupby(changes, key=_mapping_of_secret):
        if mapping:
            names = ", ".join(
                f"{key.removeprefix(mapping + '.')} {_describe_secret(*values)}" for key, *values in group
            )
            texts.append(f"{mapping}: {names}")
        else:
            texts += [
                f"{key}: {_format_change(_format_value(before), _format_value(after))}" for key, before, after in group
            ]
    return "; ".join(texts)


def _mapping_of_secret(change: ValueChange) -> str:
    """Return the key of the mapping with a changed secret, such as `environmentVariables`, or "" for no secret."""
    key, before, after = change
    return key.rpartition(".")[0] if {before, after} <= {None, SECRET_MASK, NEW_SECRET_MASK} else ""


def _describe_secret(before: PlainValue, after: PlainValue) -> str:
    if before is None:
        return "added"
    return "removed" if after is None else "changed"


def _format_value(value: PlainValue) -> str:
    match value:
        case bool():
            return "true" if value else "false"
        case None | "" | ():
            return "not set"
        case (int(), *_):
            return format_ranges(int(each) for each in value)
        case tuple():
            return ", ".join(map(str, value))
        case _:
            text = str(value)
            return text if text.isprintable() else "".join(map(_escape, text))


def _escape(character: str) -> str:
    return character if character.isprintable() else character.encode("unicode_escape").decode()


def format_ranges(numbers: Iterable[int]) -> str:
    """Return numbers as a short text: `1-3, 7`."""
    found: list[list[int]] = []
    for number in numbers:
        if found and number == found[-1][-1] + 1:
            found[-1][1:] = [number]
        else:
            found.append([number])
    return ", ".join("-".join(map(str, each)) for each in found)


def _format_change(before: str, after: str) -> str:
    if max(len(before), len(after)) > _MAX_WHOLE:
        before, after = _abridge(before, after)
    return f"{before} -> {after}"


def _abridge(before: str, after: str) -> tuple[str, str]:
    """Return two texts with their long common parts replaced by an ellipsis.

    If the value of a command line option differs, the option's name is kept in front of it.
    """
    old, new = _TOKEN.findall(before), _TOKEN.findall(after)
    abridged = ["", ""]
    for tag, start, end, new_start, new_end in SequenceMatcher(None, old, new).get_opcodes():
        parts = "".join(old[start:end]), "".join(new[new_start:new_end])
        if tag == "equal" and len(parts[0]) > _MAX_UNCHANGED:
            space = " " if start and old[start].isspace() else ""
            # A space, or nothing, follows a complete word.
            is_begun = "".join((*old[end : end + 1], *new[new_end : new_end + 1])).strip()
            parts = (space + (_lead_in(old[start:end]) if is_begun else "…"),) * 2
        abridged = [text + part for text, part in zip(abridged, parts, strict=True)]
    before, after = (text.replace("… …", "…") for text in abridged)
    return _truncate(before), _truncate(after)


def _truncate(text: str) -> str:
    return text if len(text) <= _MAX_TEXT else f"{text[:_MAX_TEXT]}…"


def _lead_in(equal: Sequence[str]) -> str:
    """Return the end of an unchanged text that is shown before a difference, such as `… --db postgres:/`."""
    word = next((at for at in range(len(equal), 0, -1) if equal[at - 1].isspace()), 0)
    option = word - 2 if word > 1 and equal[word - 2].startswith("-") else word
    begun = "".join(equal[word:])
    if len(begun) > _MAX_UNCHANGED:
        begun = "…"
        if option == word:
            return begun
    return f"{'… ' if option else ''}{''.join(equal[option:word])}{begun}"
