"""`quaestor schema`: the JSON schema of a configuration file, with which editors complete and check it."""

from __future__ import annotations

import json
from enum import StrEnum
from typing import TYPE_CHECKING, Any

import click

from quaestor_actors.cli.server_options import MAX_PORT

if TYPE_CHECKING:
    from quaestor_actors.config.keys.models import SectionKeys

SCHEMA_DIALECT = "http://json-schema.org/draft-07/schema#"
"""The newest dialect that editors support for YAML."""

_TEXT_RULE = {"type": ["string", "number", "boolean"]}
"""The rule for a string. The configuration reader also accepts a number or a boolean as a string."""

_DIGITS = r"[-+]?[0-9][0-9_]*"
_PORTS = r"[0-9]{1,5}(\s*-\s*[0-9]{1,5})?"


class ConfigFile(StrEnum):
    """The configuration files that `--file` can choose."""

    CLUSTER = "cluster"
    LOAD_BALANCER = "load-balancer"


@click.command
@click.option(
    "--file",
    type=click.Choice([each.value for each in ConfigFile]),
    default=ConfigFile.CLUSTER.value,
    show_default=True,
    help="Print the schema of quaestor.cluster.config.yml or quaestor.loadbalancer.config.yml.",
)
def schema(file: str) -> None:
    """Print the JSON schema of a configuration file. Editors use it to complete and check the file.

    `quaestor check` finds more errors than a schema can, such as a key that needs another key. An editor with the YAML
    language server reads the schema's path from the first line of the file:
    # yaml-language-server: $schema=cluster.schema.json

    Example: quaestor schema --file cluster > cluster.schema.json
    """
    click.echo(json.dumps(build_configuration_schema(ConfigFile(file)), indent=2))


def build_configuration_schema(file: ConfigFile) -> dict[str, Any]:
    """Return the schema of a file. It requires no keys, because the reader ignores the case of their names."""
    # Imported late: the validation library takes a tenth of a second to load.
    from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE
    from quaestor_actors.config.keys.models import (
        ActorKeys,
        AgentKeys,
        ApiKeys,
        BalancingKeys,
        ClusterKeys,
        DnsKeys,
        EtcdKeys,
        FloatingKeys,
        HostKeys,
        LoadBalancerKeys,
        MailKeys,
        MetricsKeys,
        NotifyKeys,
        WebhookKeys,
        XdsKeys,
    )

    # In a mapping of agents, an agent may have only its name.
    agent_keys = {**_build_section_schema(AgentKeys, "agents", at="agent"), "type": ["object", "null"]}
    # The type of the value is stated where the section is used.
    floating = {
        name: rule
        for name, rule in _build_section_schema(FloatingKeys, "agents", at="floating").items()
        if name != "type"
    }
    metrics = {
        n: rule for n, rule in _build_section_schema(MetricsKeys, "clusterConfig", at="metrics").items() if n != "type"
    }
    api = {name: rule for name, rule in _build_section_schema(ApiKeys, "api").items() if name != "type"}
    etcd = {name: rule for name, rule in _build_section_schema(EtcdKeys, "etcd").items() if name != "type"}
    webhook, mail = (
        {name: rule for name, rule in _build_section_schema(keys, "notify", at=at).items() if name != "type"}
        for keys, at in ((WebhookKeys, "webhook"), (MailKeys, "mail"))
    )
    xds, dns = (
        {
            name: rule
            for name, rule in _build_section_schema(keys, "loadBalancerConfig", at=at).items()
            if name != "type"
        }
        for keys, at in ((XdsKeys, "xds"), (DnsKeys, "dns"))
    )
    agent = {"$ref": "#/definitions/agent"}
    # One file may have both sections.
    sections: dict[str, Any] = {
        "clusterConfig": {"$ref": "#/definitions/clusterConfig"},
        "loadBalancerConfig": {"$ref": "#/definitions/loadBalancerConfig"},
        "agents": {
            "description": "What it runs: a list, or a mapping from name to agent.",
            "type": ["array", "object", "null"],
            "items": {"type": "object", "allOf": [agent]},
            "additionalProperties": agent,
        },
    }
    if file is ConfigFile.CLUSTER:
        sections["agentDefaults"] = {"description": "Keys that every agent gets.", "allOf": [agent]}
        sections["include"] = {
            "description": "Further files with agents, such as `conf.d/*.yml`.",
            "type": ["array", "string", "null"],
            "items": {"type": "string"},
        }
    return {
        "$schema": SCHEMA_DIALECT,
        "title": CLUSTER_FILE if file is ConfigFile.CLUSTER else LOAD_BALANCER_FILE,
        **_build_mapping_schema(sections, at="#"),
        "definitions": {
            "clusterConfig": _build_section_schema(ClusterKeys, "clusterConfig"),
            "loadBalancerConfig": _build_section_schema(LoadBalancerKeys, "loadBalancerConfig"),
            "agent": agent_keys,
            "actor": _build_section_schema(ActorKeys, "actors", at="actor"),
            "host": _build_section_schema(HostKeys, "clusterConfig", at="host"),
            "floating": floating,
            "metrics": metrics,
            "api": api,
            "etcd": etcd,
            "receiver": _build_section_schema(NotifyKeys, "notify", at="receiver"),
            "webhook": webhook,
            "mail": mail,
            "xds": xds,
            "dns": dns,
            "service": _build_section_schema(BalancingKeys, "loadBalancerConfig", at="service"),
        },
    }


def _build_section_schema(keys: type[SectionKeys], name: str, *, at: str | None = None) -> dict[str, Any]:
    from quaestor_actors.config.keys.descriptions import DESCRIPTIONS

    descriptions = DESCRIPTIONS[name]
    raw = keys.model_json_schema()["properties"]
    annotations = {str(info.alias): info.annotation for info in keys.model_fields.values()}
    properties = {}
    for key, key_schema in raw.items():
        rule = _build_key_rule(key, key_schema, annotations[key], section=name)
        description = {"description": descriptions[key]} if key in descriptions else {}
        default = key_schema.get("default")
        properties[key] = {
            **description,
            **_allow_null(_allow_variables(rule)),
            **({} if default in (None, "", []) else {"default": default}),
        }
    return _build_mapping_schema(properties, at=f"#/definitions/{at or name}")


def _build_mapping_schema(properties: dict[str, Any], *, at: str) -> dict[str, Any]:
    """Return the schema of a mapping with these keys in any case; editors suggest the spelling given here."""
    return {
        "type": "object",
        "properties": properties,
        # All spellings but the one above, for which editors would otherwise report each error twice.
        "patternProperties": {
            f"^(?!{key}$){_build_any_case_pattern(key)[1:]}": {"$ref": f"{at}/properties/{key}"} for key in properties
        },
        "additionalProperties": False,
    }


def _build_key_rule(key: str, key_schema: dict[str, Any], annotation: Any, *, section: str) -> dict[str, Any]:
    rules = _build_special_rules()
    # The same key may have another meaning in another section.
    special = rules.get(f"{section}.{key}", rules.get(key))
    if special is not None:
        return special
    if isinstance(annotation, type) and issubclass(annotation, StrEnum):
        return _build_enum_rule(*(each.value for each in annotation))
    choices = [choice for choice in key_schema.get("anyOf", [key_schema]) if choice != {"type": "null"}]
    return _make_lenient({name: value for name, value in choices[0].items() if name not in {"default", "title"}})


def _make_lenient(rule: dict[str, Any]) -> dict[str, Any]:
    """Return a rule that is as lenient as the reader: numbers and booleans in quotes, a single value for a list."""
    from quaestor_actors.config.yaml.values import BOOLEAN_WORDS

    match rule.get("type"):
        case "string":
            return {**rule, **_TEXT_RULE}
        case "boolean":
            return {**rule, "type": ["boolean", "string"], "pattern": _build_any_case_pattern(*BOOLEAN_WORDS)}
        case "integer":
            return {**rule, "type": ["integer", "string"], "pattern": rf"^\s*{_DIGITS}(\.0*)?\s*$"}
        case "number":
            return {**rule, "type": ["number", "string"], "pattern": r"^\s*[-+]?\.?[0-9][0-9_.eE+-]*\s*$"}
        case "array":
            return {**rule, "type": ["array", *_TEXT_RULE["type"]], "items": _make_lenient(rule["items"])}
        case _:
            return rule


def _build_special_rules() -> dict[str, dict[str, Any]]:
    """Return the rules of keys that are checked by functions, from which no schema can be derived."""
    from quaestor_actors.config.keys.value_rules import MAX_FRONTENDS, RLIMIT_NAMES
    from quaestor_actors.core.spec import Condition, IncidentKind

    port = _make_lenient({"type": "integer", "minimum": 1, "maximum": MAX_PORT})
    ports = {**port, "pattern": rf"^\s*{_PORTS}\s*$"}
    limit = {"anyOf": [_make_lenient({"type": "integer", "minimum": 0}), _build_enum_rule("unlimited")]}
    return {
        "adminPort": port,
        "clusterConfig.actors": {"type": "object", "additionalProperties": {"$ref": "#/definitions/actor"}},
        "class": {"type": "string", "pattern": r"^[A-Za-z_][\w.]*:[A-Za-z_][\w.]*$"},
        "clusterConfig.hosts": {"type": "object", "additionalProperties": {"$ref": "#/definitions/host"}},
        "clusterShutdownAction": _build_enum_rule("None", "Kill"),
        "dns": {"type": "object", "allOf": [{"$ref": "#/definitions/dns"}]},
        "dependsOn": {
            "type": ["object", "array", *_TEXT_RULE["type"]],
            "additionalProperties": _build_enum_rule(*(each.value for each in Condition)),
            "items": _TEXT_RULE,
        },
        "endpoints": {"type": ["array", "string"], "items": {"type": "string", "pattern": r"^[^/\s]+:[0-9]{1,5}$"}},
        "environmentVariables": {"type": "object", "additionalProperties": _TEXT_RULE},
        "floating": {"type": "object", "allOf": [{"$ref": "#/definitions/floating"}]},
        "frontends": {
            "anyOf": [
                _make_lenient({"type": "integer", "minimum": 1, "maximum": MAX_FRONTENDS}),
                _build_enum_rule("auto"),
            ]
        },
        "metrics": {"type": "object", "allOf": [{"$ref": "#/definitions/metrics"}]},
        "api": {"type": "object", "allOf": [{"$ref": "#/definitions/api"}]},
        "etcd": {
            **_make_lenient({"type": "boolean"}),
            "type": ["object", "boolean", "string"],
            "allOf": [{"$ref": "#/definitions/etcd"}],
        },
        "body": {"type": ["array", "object", *_TEXT_RULE["type"]]},
        "clusterConfig.notify": {"type": "object", "additionalProperties": {"$ref": "#/definitions/receiver"}},
        "headers": {"type": "object", "additionalProperties": _TEXT_RULE},
        "incidents": {
            "type": ["array", *_TEXT_RULE["type"]],
            "items": _build_enum_rule(*(each.value for each in IncidentKind)),
        },
        "services": {"type": "object", "additionalProperties": {"$ref": "#/definitions/service"}},
        "mail": {"type": "object", "allOf": [{"$ref": "#/definitions/mail"}]},
        "webhook": {"type": "object", "allOf": [{"$ref": "#/definitions/webhook"}]},
        "peerPort": port,
        "port": port,
        "ports": {
            **ports,
            "type": ["array", "integer", "string"],
            "items": ports,
            "pattern": rf"^\s*{_PORTS}(\s*,\s*{_PORTS})*\s*$",
        },
        "xds": {"type": "object", "allOf": [{"$ref": "#/definitions/xds"}]},
        "rlimits": {
            "type": "object",
            "properties": dict.fromkeys(RLIMIT_NAMES, limit),
            "patternProperties": {f"^(?!{name}$){_build_any_case_pattern(name)[1:]}": limit for name in RLIMIT_NAMES},
            "additionalProperties": False,
        },
        "umask": {"type": ["string", "integer"], "pattern": "^(0[oO])?[0-7]{1,5}$"},
    }


def _allow_variables(rule: dict[str, Any]) -> dict[str, Any]:
    """Return a rule that also takes text with `{env:NAME}`, whose value only the launcher knows."""
    inner: dict[str, Any] = {
        name: _allow_variables(rule[name])
        for name in ("items", "additionalProperties")
        if isinstance(rule.get(name), dict)
    }
    if "anyOf" in rule:
        inner["anyOf"] = [_allow_variables(each) for each in rule["anyOf"]]
    return {**rule, **inner, **({"pattern": rf"{rule['pattern']}|\{{env:\w+"} if "pattern" in rule else {})}


def _allow_null(rule: dict[str, Any]) -> dict[str, Any]:
    """Return a rule that also takes an empty value, which means the same as no key."""
    if isinstance(rule.get("type"), str):
        return {**rule, "type": [rule["type"], "null"]}
    if "type" in rule:
        return {**rule, "type": [*rule["type"], "null"]}
    return {**rule, "anyOf": [*rule["anyOf"], {"type": "null"}]}


def _build_enum_rule(*words: str) -> dict[str, Any]:
    """Return the rule that accepts one of `words` in any case; editors suggest the spelling given here."""
    return {"anyOf": [{"enum": list(words)}, {"type": "string", "pattern": _build_any_case_pattern(*words)}]}


def _build_any_case_pattern(*words: str) -> str:
    patterns = (
        "".join(f"[{each.lower()}{each.upper()}]" if each.isalpha() else each for each in word) for word in words
    )
    return f"^({'|'.join(patterns)})$"
