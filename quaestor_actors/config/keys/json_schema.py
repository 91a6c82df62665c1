"""Builds the JSON schema of a configuration file from the declarations of its keys."""

from __future__ import annotations

import re
from collections.abc import Mapping
from enum import StrEnum
from types import NoneType, UnionType
from typing import Annotated, Final, Union, get_args, get_origin

from quaestor_actors.config.keys.value_rules import MAX_FRONTENDS, MAX_PORT, RLIMIT_NAMES
from quaestor_actors.config.yaml.values import BOOLEAN_WORDS
from quaestor_actors.core.configuration import CLUSTER_FILE, LOAD_BALANCER_FILE
from quaestor_actors.core.keys import agent, balancer, cluster, notify, value_types
from quaestor_actors.core.keys.declaration import ConfigKey, SectionKeys
from quaestor_actors.core.spec import Condition
from quaestor_actors.util.json_types import Json, JsonObject

_DIALECT: Final = "http://json-schema.org/draft-07/schema#"
"""The newest version that editors support for YAML."""

_DEFINITION_NAMES: Final[Mapping[type[SectionKeys], str]] = {
    cluster.ClusterKeys: "clusterConfig",
    balancer.LoadBalancerKeys: "loadBalancerConfig",
    agent.AgentKeys: "agent",
    cluster.ActorKeys: "actor",
    cluster.HostKeys: "host",
    agent.FloatingKeys: "floating",
    cluster.MetricsKeys: "metrics",
    cluster.ApiKeys: "api",
    cluster.EtcdKeys: "etcd",
    notify.NotifyKeys: "receiver",
    notify.WebhookKeys: "webhook",
    notify.MailKeys: "mail",
    balancer.XdsKeys: "xds",
    balancer.DnsKeys: "dns",
    balancer.BalancingKeys: "service",
    balancer.GatewayKeys: "gateway",
}

# The schemas are as lenient as the reader: numbers and booleans as text and in quotes, a single value for a list.
_SCALAR_TYPES: Final = ["string", "number", "boolean"]
_TEXT_SCHEMA: Final[JsonObject] = {"type": _SCALAR_TYPES}
_INTEGER_PATTERN: Final = r"^\s*[-+]?[0-9][0-9_]*(\.0*)?\s*$"
_NUMBER_PATTERN: Final = r"^\s*[-+]?\.?[0-9][0-9_.eE+-]*\s*$"
_PORTS_PATTERN: Final = r"[0-9]{1,5}(\s*-\s*[0-9]{1,5})?"


def build_json_schema(*, is_cluster_file: bool) -> JsonObject:
    """The schema marks no key as required, because keys may be written in any case."""
    agent_rule = _refer_to(agent.AgentKeys)
    # One file may have both sections.
    sections: dict[str, Json] = {
        "clusterConfig": _refer_to(cluster.ClusterKeys),
        "loadBalancerConfig": _refer_to(balancer.LoadBalancerKeys),
        "agents": {
            "description": "What it runs: a list, or a mapping from name to agent.",
            "type": ["array", "object", "null"],
            "items": {"type": "object", "allOf": [agent_rule]},
            "additionalProperties": agent_rule,
        },
    }
    if is_cluster_file:
        sections["agentDefaults"] = {"description": "Keys that every agent gets.", "allOf": [agent_rule]}
        sections["include"] = {
            "description": "Further files with agents, such as `conf.d/*.yml`.",
            "type": ["array", "string", "null"],
            "items": {"type": "string"},
        }
    return {
        "$schema": _DIALECT,
        "title": CLUSTER_FILE if is_cluster_file else LOAD_BALANCER_FILE,
        "type": "object",
        **_build_properties(sections, at="#"),
        "definitions": {name: _build_definition(kind) for kind, name in _DEFINITION_NAMES.items()},
    }


def _refer_to(kind: type[SectionKeys]) -> JsonObject:
    return {"$ref": f"#/definitions/{_DEFINITION_NAMES[kind]}"}


def _build_definition(kind: type[SectionKeys]) -> JsonObject:
    rules = {key.name: _build_key(key, value_type) for key, value_type in kind.resolve_types().items()}
    properties = _build_properties(rules, at=f"#/definitions/{_DEFINITION_NAMES[kind]}")
    if any(key.section is kind and key.default is None for each in _DEFINITION_NAMES for key in each.list_keys()):
        # The key that has this mapping as its value states the type.
        return properties
    # In a mapping of agents, an agent may have only its name.
    return {"type": ["object", "null"] if kind is agent.AgentKeys else "object", **properties}


def _build_properties(rules: JsonObject, *, at: str) -> JsonObject:
    """Accept these keys in any case, and no others. Editors suggest the spelling given here."""
    return {
        "properties": rules,
        "patternProperties": {_match_other_case(key): {"$ref": f"{at}/properties/{key}"} for key in rules},
        "additionalProperties": False,
    }


def _build_key(key: ConfigKey[object], value_type: object) -> JsonObject:
    rule = _build_value(value_type) if key.section is None else _build_section(key.section, value_type)
    default = {"default": key.default} if isinstance(key.default, str | int | float) and key.default != "" else {}
    return {"description": _describe_key(key), **_allow_null(_allow_variables(rule)), **default}


def _describe_key(key: ConfigKey[object]) -> str:
    default = key.format_default()
    has_default = default and not default.startswith("required")
    sentences = (key.meaning, key.details, f"Default: {default}" if has_default else "")
    text = " ".join(f"{each}." for each in sentences if each)
    without_links = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", text)
    return without_links[0].upper() + without_links[1:]


def _build_section(kind: type[SectionKeys], value_type: object) -> JsonObject:
    reference = _refer_to(kind)
    if get_origin(value_type) is Mapping:
        return {"type": "object", "additionalProperties": reference}
    if value_type == value_types.SubsectionOrBoolean:
        return {**_build_value(bool), "type": ["object", "boolean", "string"], "allOf": [reference]}
    return {"type": "object", "allOf": [reference]}


def _build_value(value_type: object) -> JsonObject:
    if value_type in _SCHEMAS_BY_TYPE:
        return _SCHEMAS_BY_TYPE[value_type]
    if isinstance(value_type, type) and issubclass(value_type, StrEnum):
        return _build_enum(*value_type)
    origin, parts = get_origin(value_type), get_args(value_type)
    if origin in {Union, UnionType}:
        return _build_value(next(each for each in parts if each is not NoneType))
    if origin is tuple:
        return {"items": _build_value(parts[0]), "type": ["array", *_SCALAR_TYPES]}
    if origin is Mapping:
        return {"type": "object", "additionalProperties": _build_value(parts[1])}
    if origin is Annotated and isinstance(parts[1], value_types.NumberBounds):
        number = _build_number(parts[1], is_whole=parts[0] is int)
        return {"anyOf": [number, _build_enum("never")]} if parts[1].allows_never else number
    return _build_value(parts[0])


def _build_number(bounds: value_types.NumberBounds, *, is_whole: bool) -> JsonObject:
    limits = {"exclusiveMinimum" if bounds.excludes_minimum else "minimum": bounds.minimum, "maximum": bounds.maximum}
    return {
        **dict(sorted(limits.items())),
        "type": ["integer" if is_whole else "number", "string"],
        "pattern": _INTEGER_PATTERN if is_whole else _NUMBER_PATTERN,
    }


def _allow_variables(rule: JsonObject) -> JsonObject:
    """Also accept text with `{env:NAME}`, whose value only the launcher knows."""
    changed = dict(rule)
    for keyword, value in rule.items():
        match keyword, value:
            case "items" | "additionalProperties", Mapping():
                changed[keyword] = _allow_variables(value)
            case "anyOf", list():
                changed[keyword] = [_allow_variables(each) for each in value]
            case "pattern", str():
                changed[keyword] = rf"{value}|\{{env:\w+"
    return changed


def _allow_null(rule: JsonObject) -> JsonObject:
    """An empty value means the same as leaving the key out."""
    keyword, null = ("type", "null") if "type" in rule else ("anyOf", {"type": "null"})
    choices = rule[keyword]
    return {**rule, keyword: [*choices, null] if isinstance(choices, list) else [choices, null]}


def _build_enum(*words: str) -> JsonObject:
    """Accept one of the words in any case. Editors suggest the spelling given here."""
    return {"anyOf": [{"enum": list(map(str, words))}, {"type": "string", "pattern": _match_any_case(*words)}]}


def _match_any_case(*words: str) -> str:
    patterns = (
        "".join(f"[{each.lower()}{each.upper()}]" if each.isalpha() else each for each in word) for word in words
    )
    return f"^({'|'.join(patterns)})$"


def _match_other_case(word: str) -> str:
    """The given spelling is a property already. If the pattern matched it too, editors would report errors twice."""
    return f"^(?!{word}$){_match_any_case(word)[1:]}"


def _build_integer(**limits: int) -> JsonObject:
    return {"type": ["integer", "string"], **limits, "pattern": _INTEGER_PATTERN}


_PORT_SCHEMA: Final = _build_integer(minimum=1, maximum=MAX_PORT)
_RLIMIT_SCHEMA: Final[JsonObject] = {"anyOf": [_build_integer(minimum=0), _build_enum("unlimited")]}
_ENV_FILE_RULES: Final[JsonObject] = {
    "path": _TEXT_SCHEMA,
    "format": _allow_null(_allow_variables(_build_enum(*value_types.EnvFileFormat))),
}
_ENV_FILE_SCHEMA: Final[JsonObject] = {
    "type": ["object", *_SCALAR_TYPES],
    "properties": _ENV_FILE_RULES,
    "patternProperties": {_match_other_case(key): rule for key, rule in _ENV_FILE_RULES.items()},
    "additionalProperties": False,
}

_SCHEMAS_BY_TYPE: Final[Mapping[object, JsonObject]] = {
    str: _TEXT_SCHEMA,
    bool: {"type": ["boolean", "string"], "pattern": _match_any_case(*BOOLEAN_WORDS)},
    object: {"type": ["array", "object", *_SCALAR_TYPES]},
    Mapping[str, object]: {"additionalProperties": True, "type": "object"},
    value_types.ClassName: {"type": "string", "pattern": r"^[A-Za-z_][\w.]*:[A-Za-z_][\w.]*$"},
    value_types.DependencyConditions: {
        "type": ["object", "array", *_SCALAR_TYPES],
        "additionalProperties": _build_enum(*Condition),
        "items": _TEXT_SCHEMA,
    },
    value_types.FrontendCount: {"anyOf": [_build_integer(minimum=1, maximum=MAX_FRONTENDS), _build_enum("auto")]},
    value_types.Port: _PORT_SCHEMA,
    value_types.ShutdownActionName: _build_enum("None", "Kill"),
    value_types.Umask: {"type": ["string", "integer"], "pattern": "^(0[oO])?[0-7]{1,5}$"},
    tuple[value_types.Endpoint, ...]: {
        "type": ["array", "string"],
        "items": {"type": "string", "pattern": r"^[^/\s]+:[0-9]{1,5}$"},
    },
    tuple[value_types.EnvFile, ...]: {
        **_ENV_FILE_SCHEMA,
        "type": ["array", "object", *_SCALAR_TYPES],
        "items": _ENV_FILE_SCHEMA,
    },
    tuple[value_types.Port, ...]: {
        **_PORT_SCHEMA,
        "type": ["array", "integer", "string"],
        "items": {**_PORT_SCHEMA, "pattern": rf"^\s*{_PORTS_PATTERN}\s*$"},
        "pattern": rf"^\s*{_PORTS_PATTERN}(\s*,\s*{_PORTS_PATTERN})*\s*$",
    },
    Mapping[value_types.RlimitName, value_types.RlimitValue]: {
        "type": "object",
        "properties": dict.fromkeys(RLIMIT_NAMES, _RLIMIT_SCHEMA),
        "patternProperties": {_match_other_case(name): _RLIMIT_SCHEMA for name in RLIMIT_NAMES},
        "additionalProperties": False,
    },
}
"""For the value types whose schema cannot be derived."""
