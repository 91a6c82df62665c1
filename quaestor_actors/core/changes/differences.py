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

_MAX_UNABRIDGED_LENGTH: Final = 30
"""The maximum length of a changed value that a plan shows without abridging it."""
_MAX_PRINTED_UNCHANGED_LENGTH: Final = 12
"""The maximum length of an unchanged part of a long value that a plan shows without abridging it."""
_MAX_TEXT_LENGTH: Final = 200

_TEXT_PART_PATTERN: Final = re.compile(r"\s+|/?[^\s/]+|/")
"""The pattern that splits a text into the tokens that are compared: words and path segments."""


@dataclass(frozen=True, slots=True)
class _SecretToMask:
    value: object


class _CommandLine(str):
    """A command line, which may contain passwords that must be masked."""

    __slots__ = ()


def _mark_values_as_secret(values: Iterable[tuple[str, object]] | Mapping[str, object]) -> dict[str, _SecretToMask]:
    return {name: _SecretToMask(value) for name, value in dict(values).items()}


def _mark_env_file_variables_as_secret(variables: Iterable[tuple[str, str]]) -> dict[str, _SecretToMask]:
    named = [(name, value) for name, value in variables if not is_last_line_of_base64_secret(name, value)]
    rests = tuple(sorted({*variables} - {*named}))
    return _mark_values_as_secret([*named, *([(SECRET_MASK, rests)] if rests else [])])


def _format_rlimits(limits: Iterable[tuple[str, int]]) -> dict[str, str | int]:
    return {name: "unlimited" if limit == UNLIMITED else limit for name, limit in limits}


def _index_agents_by_type(agents: Iterable[AgentSpec]) -> dict[str, AgentSpec]:
    """Return the agents by their type, with an index for repeated types, as in `Worker[1]`."""
    named: dict[str, AgentSpec] = {}
    for agent in agents:
        alike = sum(each.agent_type == agent.agent_type for each in named.values())
        named[f"{agent.agent_type}[{alike}]" if alike else agent.agent_type] = agent
    return named


def _index_static_agents(agents: Iterable[AgentSpec]) -> dict[str, AgentSpec]:
    # These have no processes: their count is derived from their ports.
    return _index_agents_by_type(replace(agent, process_count=1) for agent in agents)


def _index_store_specs_by_name(stores: Sequence[StoreSpec]) -> dict[str, StoreSpec]:
    return {f"{KEY_VALUE_STORE}[{at}]" if at else KEY_VALUE_STORE: store for at, store in enumerate(stores)}


def _convert_whole_float_to_int(value: float) -> float:
    return int(value) if value == int(value) else value


def _mark_command_line_for_masking(command: str | Sequence[str]) -> _CommandLine:
    return _CommandLine(command if isinstance(command, str) else shlex.join(command))


def _index_by_name(
    items: Iterable[tuple[str, object] | ActorSpec | HostSpec | ReceiverSpec | ServiceSpec],
) -> dict[str, object]:
    return dict(each if isinstance(each, tuple) else (each.name, each) for each in items)


_Converter = Callable[[Any], object]

_VALUE_CONVERTER_BY_DISPLAY_STYLE: Final[Mapping[ValueDisplayStyle, _Converter | None]] = {
    ValueDisplayStyle.PLAIN: None,
    ValueDisplayStyle.OCTAL: "{:03o}".format,
    ValueDisplayStyle.COMMAND_LINE: _mark_command_line_for_masking,
    ValueDisplayStyle.SECRET: _SecretToMask,
    ValueDisplayStyle.SECRET_BY_NAME: _mark_values_as_secret,
    ValueDisplayStyle.ENV_FILE: _mark_env_file_variables_as_secret,
    ValueDisplayStyle.RLIMITS: _format_rlimits,
    ValueDisplayStyle.LIMIT_OF_FAILURES: lambda limit: "never" if limit == NEVER else limit,
    ValueDisplayStyle.ENDPOINTS: lambda endpoints: tuple(join_address(*each) for each in endpoints),
    ValueDisplayStyle.BY_NAME: _index_by_name,
}


class _FieldLabel(NamedTuple):
    """How a plan shows a field of a specification."""

    name: str
    """The name under which a plan shows the field, or "" to show its subfields without a prefix."""
    display_value_converter: _Converter | None = None
    """The function that converts the field's value to its form in the file, or None if it is the same."""


def _build_field_label(key: ConfigKey[object]) -> _FieldLabel:
    if key.unit != 1:
        return _FieldLabel(key.name, lambda value: value / key.unit)
    return _FieldLabel(key.name, _VALUE_CONVERTER_BY_DISPLAY_STYLE[key.display])


_LABEL_TO_SHOW_ONLY_SUBFIELDS: Final = _FieldLabel("")

FIELD_LABELS: Final[Mapping[tuple[type, str], _FieldLabel | None]] = {
    **{
        place: _build_field_label(key)
        for kind in KEY_SECTIONS
        for key in kind.list_keys()
        for place in key.fills.items()
    },
    (ClusterSpec, "host"): _FieldLabel("--host"),
    (ClusterSpec, "remote_queues"): _FieldLabel("services with a queue"),
    (ClusterSpec, "balancer"): _FieldLabel("loadBalancerConfig"),
    (ClusterSpec, "agents"): _FieldLabel("", _index_agents_by_type),
    (ClusterSpec, "static_agents"): _FieldLabel("", _index_static_agents),
    (ClusterSpec, "stores"): _FieldLabel("", _index_store_specs_by_name),
    (BalancerSpec, "agents"): _FieldLabel("", _index_static_agents),
    (AgentSpec, "release"): _FieldLabel("release"),
    (ProbeSpec, "links"): _FieldLabel("release of probeCommand", lambda links: links[0][1] if links else None),
    (AgentSpec, "missing_env_file"): _FieldLabel("missing envFile"),
    (ActorSpec, "release"): _FieldLabel("release"),
    (ActorSpec, "folder"): _FieldLabel("folder"),
    **{
        (AgentSpec, name): _LABEL_TO_SHOW_ONLY_SUBFIELDS
        for name in ("tls", "output", "probe", "restart", "stop", "recycling", "job")
    },
    **{(kind, "intensity"): _LABEL_TO_SHOW_ONLY_SUBFIELDS for kind in (ClusterSpec, RestartSpec, ActorSpec)},
    (RestartSpec, "backoff"): _LABEL_TO_SHOW_ONLY_SUBFIELDS,
    (StoreSpec, "tls"): _LABEL_TO_SHOW_ONLY_SUBFIELDS,
    **{(AgentSpec, name): None for name in ("agent_type", "numbers", "tokens")},
    **{(kind, "name"): None for kind in (HostSpec, ReceiverSpec, ActorSpec, ServiceSpec)},
    (StopSpec, "waits_without_load_report"): _FieldLabel("drainSeconds is set"),
    (Floating, "agent"): None,
}
"""The label under which a plan shows each field of a spec class, or None if the field is hidden.

The key is the class and the field's name. Most fields are labelled with the configuration key that sets them. `release`
(the directory behind a link) and `folder` (the directory with the configuration) are not configuration keys, but users
know these words.
"""


def diff_specs(
    old: Any, new: Any, *, without: Container[str] = (), only: Container[str] | None = None
) -> tuple[ValueChange, ...]:
    """Return the changed values between two spec objects of the same class, such as two `AgentSpec`s.

    Args:
        old: the previous one.
        new: the new one.
        without: fields that do not count.
        only: the fields that count; None: all.
    """
    chosen = (each for each in fields(new) if each.name not in without and (only is None or each.name in only))
    return tuple(change for each in chosen for change in _diff_field("", each, old, new))


def _diff_field(path: str, field: Field[Any], old: Any, new: Any) -> Iterator[ValueChange]:
    """Yield the changes in one field of two specifications; one of them may be None."""
    if not field.compare or (label := FIELD_LABELS[type(old if new is None else new), field.name]) is None:
        return
    before, after = (_get_field_default(field) if spec is None else getattr(spec, field.name) for spec in (old, new))
    if before == after:
        return
    if label.display_value_converter is not None:
        before, after = (None if value is None else label.display_value_converter(value) for value in (before, after))
    yield from _diff_values(".".join(filter(None, (path, label.name))), before, after)


def _get_field_default(field: Field[Any]) -> Any:
    if field.default_factory is not MISSING:
        return field.default_factory()
    return None if field.default is MISSING else field.default


def _diff_values(path: str, before: Any, after: Any) -> Iterator[ValueChange]:
    one = before if after is None else after
    if before == after:
        return
    if isinstance(one, _SecretToMask):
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
        yield path, _to_plain_value(before), _to_plain_value(after)


def _to_plain_value(value: Any) -> PlainValue:
    """Convert a value to built-in types, which processes of every version can read."""
    if isinstance(value, float):
        return _convert_whole_float_to_int(value)
    plain: PlainValue = value.value if isinstance(value, Enum) else value
    return plain


def describe_changes(changes: Iterable[ValueChange]) -> str:
    """Return a readable text that lists changed configuration values.

    Of long values it shows only the parts that differ.
    """
    texts = []
    for mapping, group in groupby(changes, key=_find_config_key_containing_secret):
        if mapping:
            names = ", ".join(
                f"{key.removeprefix(mapping + '.')} {_describe_secret_change(*values)}" for key, *values in group
            )
            texts.append(f"{mapping}: {names}")
        else:
            texts += [
                f"{key}: {_format_difference(_format_value(before), _format_value(after))}"
                for key, before, after in group
            ]
    return "; ".join(texts)


def _find_config_key_containing_secret(change: ValueChange) -> str:
    """Return the key of the mapping that contains a changed secret, or "" if the value is no secret.

    An example is `environmentVariables`.
    """
    key, before, after = change
    return key.rpartition(".")[0] if {before, after} <= {None, SECRET_MASK, NEW_SECRET_MASK} else ""


def _describe_secret_change(before: PlainValue, after: PlainValue) -> str:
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
            return text if text.isprintable() else "".join(map(_escape_unprintable, text))


def _escape_unprintable(character: str) -> str:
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


def _format_difference(before: str, after: str) -> str:
    if max(len(before), len(after)) > _MAX_UNABRIDGED_LENGTH:
        before, after = _shorten_unchanged_text_parts(before, after)
    return f"{before} -> {after}"


def _shorten_unchanged_text_parts(before: str, after: str) -> tuple[str, str]:
    """Return two texts with their long common parts replaced by an ellipsis.

    If the value of a command line option differs, the option's name is kept in front of it.
    """
    old, new = _TEXT_PART_PATTERN.findall(before), _TEXT_PART_PATTERN.findall(after)
    abridged = ["", ""]
    for tag, start, end, new_start, new_end in SequenceMatcher(None, old, new).get_opcodes():
        parts = "".join(old[start:end]), "".join(new[new_start:new_end])
        if tag == "equal" and len(parts[0]) > _MAX_PRINTED_UNCHANGED_LENGTH:
            space = " " if start and old[start].isspace() else ""
            # A space, or nothing, follows a complete word.
            is_begun = "".join((*old[end : end + 1], *new[new_end : new_end + 1])).strip()
            parts = (space + (_shorten_text_before_difference(old[start:end]) if is_begun else "…"),) * 2
        abridged = [text + part for text, part in zip(abridged, parts, strict=True)]
    before, after = (text.replace("… …", "…") for text in abridged)
    return _truncate_text(before), _truncate_text(after)


def _truncate_text(text: str) -> str:
    return text if len(text) <= _MAX_TEXT_LENGTH else f"{text[:_MAX_TEXT_LENGTH]}…"


def _shorten_text_before_difference(equal: Sequence[str]) -> str:
    """Return the end of an unchanged text that is shown as context before a difference.

    An example is `… --db postgres:/`.
    """
    word = next((at for at in range(len(equal), 0, -1) if equal[at - 1].isspace()), 0)
    option = word - 2 if word > 1 and equal[word - 2].startswith("-") else word
    begun = "".join(equal[word:])
    if len(begun) > _MAX_PRINTED_UNCHANGED_LENGTH:
        begun = "…"
        if option == word:
            return begun
    return f"{'… ' if option else ''}{''.join(equal[option:word])}{begun}"
