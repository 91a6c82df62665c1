"""Filters the HTTP API's responses for a token that is limited to some agents.

Everything that is not explicitly allowed is removed: responses of unknown schemas, fields about the whole cluster, and
data about other agents.

Data about the token's own agents is kept. But a string in it is cut off where it names another agent, because the rest
of the string is about that agent and may quote its output.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from typing import ClassVar, Final

from quaestor_actors.core.event import EventKind
from quaestor_actors.core.member_name import MemberName

JsonDocument = Mapping[str, object]
"""A JSON object that is an API response of any schema, or a part of one."""
JsonFieldFilterFunction = Callable[[object], object]
"""A function that returns the part of a value that the token may see."""

HIDDEN_PLACEHOLDER: Final = "[hidden from this token]"

_JSON_FIELDS_NEVER_REDACTED: Final = frozenset(
    {"member", "agent", "subject", "name", "parent", "service", "address", "host", "cluster_host", "cluster"}
    | {"state", "phase", "kind", "before", "after", "goal", "progress", "outcome", "standing", "severity"}
    | {"schemaVersion", "schedule", "time_zone", "output", "output_path", "text"}
)
"""The JSON fields that stay unchanged in data about an agent that the token may see.

They hold only names, fixed words such as states, and the output of that agent's own members.
"""
_TIMESTAMP_PATTERN: Final = re.compile(r"\d{4}-\d\d-\d\dT[\d:.+Z-]+")
_PORT_TAKEN_BY_MESSAGE_PATTERN: Final = "(?<= is taken by )"
"""The pattern that matches just after "is taken by" in a message about an occupied port.

The message is cut off there, because the process that it names next may belong to another agent.
"""
_ACTOR_NAME_PATTERN: Final = re.compile(r"(?:agents?|actor)/(.+)")
"""The pattern of an actor name such as `agent/Worker`, which captures the name after the slash.

It matches an agent's supervisor, an agent's own carrier, and a user's actor.
"""

_TOP_LEVEL_FIELDS_VISIBLE_TO_ALL: Final = ("schemaVersion", "cluster", "host")
_VISIBLE_HOST_FIELDS: Final = (
    "name",
    "address",
    "state",
    "since",
    "answered",
    "drained",
    "configuration",
    "version",
    "balancer_address",
)


class TokenResponseFilter:
    """Removes from one API response or stream everything that a token limited to some agents may not see."""

    def __init__(self, agents: Iterable[str], names: Callable[[], frozenset[str]]) -> None:
        """Set up the filter for a token that may see only `agents`.

        The function `names` returns the names of all agents in the cluster. It is called only when a string must be
        searched for the names of other agents.
        """
        self._allowed_agents = frozenset(each.lower() for each in agents)
        self._list_agent_names = names
        self._agent_names_pattern: re.Pattern[str] | None = None
        self._keys_sent_by_table: dict[str, set[str]] = {}

    def apply(self, schema: str, documents: Iterable[JsonDocument]) -> list[JsonDocument]:
        """Return the given response documents without the parts that the token may not see.

        Args:
            schema: `error`, or the name of their file in docs/reference/schemas.
            documents: those that are ready at one moment.
        """
        # Agents may have been added since the last call.
        self._agent_names_pattern = None
        rule = self.FILTERS_BY_SCHEMA.get(schema)
        filtered = () if rule is None else (rule(self, each) for each in documents)
        return [each for each in filtered if each is not None]

    # Documents

    def _filter_status(self, document: JsonDocument) -> JsonDocument:
        return self._filter_response(
            document,
            *("coordinator", "balancer_address", "machine"),
            hosts=_build_list_filter(self._filter_host),
            differences=self._redact_other_agents,
            registry=self._filter_registry,
            coordination=self._filter_coordination,
            change=self._filter_configuration_change,
            members=self._build_filter_for_allowed_items("member", self._is_allowed_member),
            agents=self._build_filter_for_allowed_items("agent", self._is_allowed_agent),
            silences=self._select_allowed_silences,
            services=self._select_allowed_services,
            canary=self._build_filter_for_allowed_items("agent", self._is_allowed_agent),
            actors=self._build_filter_for_allowed_items("name", self._is_allowed_actor),
        )

    def _filter_explanation(self, document: JsonDocument) -> JsonDocument | None:
        agent, actor = document["agent"], document["supervisor"]
        if agent:
            is_own = self._is_allowed_agent(_get_text_field(agent, "agent"))
        else:
            is_own = bool(actor) and self._is_allowed_actor(_get_text_field(actor, "name"))
        if not is_own:
            return None
        return self._filter_response(
            document,
            *("cluster_host", "subject", "process_started", "output", "output_path"),
            **dict.fromkeys(("member", "members", "agent", "supervisor", "next", "advice"), self._redact_other_agents),
            events=self._select_allowed_events,
            services=self._select_allowed_services,
            slots=self._build_filter_for_allowed_items("member", self._is_allowed_member),
            change=self._filter_configuration_change,
            others=lambda others: [
                filtered
                for each in _require_list_of_json_objects(others)
                if (filtered := self._filter_explanation(each)) is not None
            ],
        )

    def _filter_events(self, document: JsonDocument) -> JsonDocument:
        return self._filter_response(document, events=self._select_allowed_events)

    def _filter_log_line(self, document: JsonDocument) -> JsonDocument | None:
        is_remark = not document["member"] and not document["text"]
        is_visible = is_remark or self._is_allowed_member(_get_text_field(document, "member"))
        return self._filter_response(document, "time", "member", "text") if is_visible else None

    def _filter_overview(self, document: JsonDocument) -> JsonDocument:
        return self._filter_response(
            document,
            *("now", "token"),
            hosts=_build_list_filter(lambda host: _keep_only_allowed_json_fields(host, "name", "state", "strategy")),
            problems=self._filter_problems,
            services=self._select_allowed_services,
            silences=self._select_allowed_silences,
            members=self._filter_member_table,
            usage=self._filter_member_table,
            locations=self._build_table_filter("member", self._is_allowed_member),
            actors=self._build_table_filter("name", self._is_allowed_actor),
            agents=self._build_table_filter("agent", self._is_allowed_agent),
        )

    def _filter_usage(self, document: JsonDocument) -> JsonDocument:
        return self._filter_response(document, "samples")

    def _filter_calls(self, document: JsonDocument) -> JsonDocument | None:
        is_own = any(map(self._is_allowed_agent, _require_list_of_json_strings(document["agents"])))
        return self._filter_response(document, "service", "samples", agents=self._select_agents) if is_own else None

    def _filter_change_outcome(self, document: JsonDocument) -> JsonDocument:
        return self._filter_response(
            document, "progress", members=self._build_filter_for_allowed_items("member", self._is_allowed_member)
        )

    def _filter_signal_results(self, document: JsonDocument) -> JsonDocument:
        return self._filter_response(
            document, "signal", members=self._build_filter_for_allowed_items("member", self._is_allowed_member)
        )

    def _filter_silences(self, document: JsonDocument) -> JsonDocument:
        return self._filter_response(document, silences=self._select_allowed_silences)

    def _filter_response(
        self, document: JsonDocument, *kept_fields: str, **rules: JsonFieldFilterFunction
    ) -> JsonDocument:
        return _keep_only_allowed_json_fields(
            document,
            *_TOP_LEVEL_FIELDS_VISIBLE_TO_ALL,
            *kept_fields,
            error=self._cut_text_at_forbidden_agent_name,
            remarks=self._redact_other_agents,
            **rules,
        )

    FILTERS_BY_SCHEMA: ClassVar[Mapping[str, Callable[[TokenResponseFilter, JsonDocument], JsonDocument | None]]] = {
        "calls": _filter_calls,
        "change": _filter_change_outcome,
        "error": _filter_response,
        "events": _filter_events,
        "explain": _filter_explanation,
        "logs": _filter_log_line,
        "overview": _filter_overview,
        "signal": _filter_signal_results,
        "silence": _filter_silences,
        "status": _filter_status,
        "top": _filter_status,
        "usage": _filter_usage,
    }
    """The filter method for each kind of response, by the name of its JSON schema."""

    # Parts about the cluster

    def _filter_host(self, host: object) -> JsonDocument:
        return _keep_only_allowed_json_fields(
            host,
            *_VISIBLE_HOST_FIELDS,
            reason=self._cut_text_at_forbidden_agent_name,
            registry=self._filter_registry,
            change=self._filter_configuration_change,
            scaled=self._select_agents,
        )

    def _filter_registry(self, registry: object) -> JsonDocument:
        return _keep_only_allowed_json_fields(
            registry, "store", "state", "since", reason=self._cut_text_at_forbidden_agent_name
        )

    def _filter_coordination(self, view: object) -> JsonDocument:
        places = self._build_filter_for_allowed_items("member", self._is_allowed_member)
        return _keep_only_allowed_json_fields(
            view, "host", "coordinator", "hosts", "since", trouble=self._cut_text_at_forbidden_agent_name, places=places
        )

    def _filter_configuration_change(self, change: object) -> JsonDocument:
        # The reason begins with the member that has failed. Any other may quote the files.
        is_own = self._is_allowed_agent(_get_text_field(change, "reason").partition("/")[0])
        texts = dict.fromkeys(
            ("reason", "differs"),
            self._cut_text_at_forbidden_agent_name if is_own else lambda text: text and HIDDEN_PLACEHOLDER,
        )
        return _keep_only_allowed_json_fields(change, "result", "at", "by", "how", "canary", **texts)

    def _filter_problems(self, problems: object) -> list[JsonDocument]:
        return [
            {**self._hide_other_agents_in_json_object(each), "members": members}
            for each in _require_list_of_json_objects(problems)
            if (members := list(filter(self._is_allowed_member, _require_list_of_json_strings(each["members"]))))
            or each["is_host"]
            or (each["service"] and self._is_allowed_agent(_get_text_field(each, "agent")))
        ]

    # Entries of agents

    def _build_filter_for_allowed_items(self, field: str, is_own: Callable[[str], bool]) -> JsonFieldFilterFunction:
        return lambda entries: [
            self._hide_other_agents_in_json_object(each)
            for each in _require_list_of_json_objects(entries)
            if is_own(_get_text_field(each, field))
        ]

    def _select_agents(self, agents: object) -> list[str]:
        return list(filter(self._is_allowed_agent, _require_list_of_json_strings(agents)))

    def _select_allowed_services(self, services: object) -> list[JsonDocument]:
        # Their texts hold only numbers and fixed words.
        found = ((each, self._select_agents(each["agents"])) for each in _require_list_of_json_objects(services))
        return [{**each, "agents": agents} for each, agents in found if agents]

    def _select_allowed_silences(self, silences: object) -> object:
        # That of a whole host holds back the alerts of the token's agents, too.
        return self._build_filter_for_allowed_items("agent", lambda name: not name or self._is_allowed_agent(name))(
            silences
        )

    def _select_allowed_events(self, events: object) -> list[JsonDocument]:
        return [
            self._hide_other_agents_in_json_object(each)
            for each in _require_list_of_json_objects(events)
            if self._is_allowed_event(each)
        ]

    def _filter_member_table(self, table: object) -> JsonDocument:
        return {
            member: self._redact_other_agents(each)
            for member, each in _require_json_object(table).items()
            if self._is_allowed_member(member)
        }

    def _build_table_filter(self, field: str, is_own: Callable[[str], bool]) -> JsonFieldFilterFunction:
        """Return the filter for the updates of a table, whose entries name their owner in `field`.

        A removed entry is sent as None, which does not show its owner. So the filter remembers the keys that it has
        sent to this client, and passes on only their removals. No two tables may have the same `field`.
        """

        def filter_table(update: object) -> JsonDocument:
            table, sent = _require_json_object(update), self._keys_sent_by_table.get(field, set())
            own = {
                key: self._redact_other_agents(each)
                for key, each in table.items()
                if each and is_own(_get_text_field(each, field))
            }
            gone = sent & (table.keys() - own.keys())
            self._keys_sent_by_table[field] = (sent | own.keys()) - gone
            return {**own, **dict.fromkeys(gone)}

        return filter_table

    def _redact_other_agents(self, value: object) -> object:
        """Return a JSON value with each text in it cut off where it names an agent that the token may not see."""
        match value:
            case str():
                return self._cut_text_at_forbidden_agent_name(value)
            case list() | tuple():
                return [self._redact_other_agents(each) for each in value]
            case dict():
                return self._hide_other_agents_in_json_object(value)
            case _:
                return value

    def _hide_other_agents_in_json_object(self, entry: JsonDocument) -> JsonDocument:
        return {
            name: each if name in _JSON_FIELDS_NEVER_REDACTED else self._redact_other_agents(each)
            for name, each in entry.items()
        }

    def _cut_text_at_forbidden_agent_name(self, value: object) -> str:
        text = _require_json_string(value)
        if not text or _TIMESTAMP_PATTERN.fullmatch(text):
            return text
        self._agent_names_pattern = self._agent_names_pattern or _compile_agent_names_pattern(self._list_agent_names())
        other = next(
            (found for found in self._agent_names_pattern.finditer(text) if not self._is_allowed_agent(found[0])), None
        )
        return text if other is None else text[: other.start()] + HIDDEN_PLACEHOLDER

    # Owners

    def _is_allowed_agent(self, name: str) -> bool:
        return name.lower() in self._allowed_agents

    def _is_allowed_member(self, name: str) -> bool:
        return self._is_allowed_agent(MemberName.parse(name).agent)

    def _is_allowed_actor(self, name: str) -> bool:
        return (found := _ACTOR_NAME_PATTERN.fullmatch(name)) is not None and self._is_allowed_agent(found[1])

    def _is_allowed_event(self, event: JsonDocument) -> bool:
        # The cluster, a host or a group may have the name of an agent.
        subject = _get_text_field(event, "subject")
        match event["kind"]:
            case EventKind.MEMBER:
                return self._is_allowed_member(subject)
            case EventKind.AGENT:
                return self._is_allowed_agent(subject)
            case EventKind.ACTOR:
                return self._is_allowed_actor(subject)
            case EventKind.LOCATION:
                return self._is_allowed_agent(subject.rpartition(" at ")[0])
            case EventKind.CONFIGURATION:
                return _get_text_field(event, "after").startswith("scaled by ") and self._is_allowed_agent(subject)
            case _:
                return False


FILTERED_SCHEMAS: Final = frozenset(TokenResponseFilter.FILTERS_BY_SCHEMA)
"""The names of the response schemas that can be filtered, the only ones that a limited token gets."""


def _keep_only_allowed_json_fields(
    document: object, *kept_fields: str, **rules: JsonFieldFilterFunction
) -> JsonDocument:
    """Return a copy of a JSON object in which all fields that the token may not see are emptied.

    The `kept_fields` stay unchanged, and a field in `rules` is passed through its filter function. Numbers are always
    kept.
    """

    def filter_field(name: str, value: object) -> object:
        if name in kept_fields or value is None or isinstance(value, int | float):
            return value
        if name in rules:
            return rules[name](value)
        return "" if isinstance(value, str) else [] if isinstance(value, list | tuple) else None

    return {name: filter_field(name, value) for name, value in _require_json_object(document).items()}


def _build_list_filter(rule: JsonFieldFilterFunction) -> JsonFieldFilterFunction:
    return lambda values: [rule(each) for each in _require_json_list(values)]


# A value of another type than its schema says is a bug. It raises TypeError, so the token gets nothing.


def _require_json_object(value: object) -> JsonDocument:
    if not isinstance(value, dict):
        raise TypeError(f"expected an object, not {type(value).__name__}")
    return value


def _require_json_list(value: object) -> Iterable[object]:
    if not isinstance(value, list | tuple):
        raise TypeError(f"expected a list, not {type(value).__name__}")
    return value


def _require_json_string(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError(f"expected a text, not {type(value).__name__}")
    return value


def _require_list_of_json_objects(value: object) -> Iterable[JsonDocument]:
    return map(_require_json_object, _require_json_list(value))


def _require_list_of_json_strings(value: object) -> Iterable[str]:
    return map(_require_json_string, _require_json_list(value))


def _get_text_field(entry: object, field: str) -> str:
    return _require_json_string(_require_json_object(entry)[field])


@lru_cache(maxsize=4)
def _compile_agent_names_pattern(names: frozenset[str]) -> re.Pattern[str]:
    """Compile a regular expression that finds agent names as whole words.

    The longest name wins, so `Web` is not found in `Web-Admin`. A name directly after `cluster '` is skipped, because
    the cluster may have the same name as an agent.
    """
    words = (rf"{re.escape(name)}(?![^\W_])" for name in sorted(names, key=len, reverse=True))
    return re.compile("|".join([_PORT_TAKEN_BY_MESSAGE_PATTERN, *words]).join((r"(?<![^\W_])(?<!cluster ')(?:", ")")))
