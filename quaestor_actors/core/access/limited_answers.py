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

Document = Mapping[str, object]
"""A response of any schema, or a part of one."""
Rule = Callable[[object], object]
"""Returns the part of a value that the token may see."""

HIDDEN_PLACEHOLDER: Final = "[hidden from this token]"

_NEVER_REDACTED: Final = frozenset(
    {"member", "agent", "subject", "name", "parent", "service", "address", "host", "cluster_host", "cluster"}
    | {"state", "phase", "kind", "before", "after", "goal", "progress", "outcome", "standing", "severity"}
    | {"schemaVersion", "schedule", "time_zone", "output", "output_path", "text"}
)
"""In data about the token's own agents, these hold only names, fixed words, and the output of those agents' members."""
_TIMESTAMP: Final = re.compile(r"\d{4}-\d\d-\d\dT[\d:.+Z-]+")
_PORT_HOLDER: Final = "(?<= is taken by )"
"""A message about an occupied port is cut off here, because the process that it names may belong to another agent."""
_ACTOR_NAME: Final = re.compile(r"(?:agents?|actor)/(.+)")
"""It matches an agent's supervisor, an agent's own carrier, and a user's actor."""

_COMMON_FIELDS: Final = ("schemaVersion", "cluster", "host")
_HOST_FIELDS: Final = (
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
        """`names` returns all agents of the cluster. It is called only when a text must be searched for them."""
        self._agents = frozenset(each.lower() for each in agents)
        self._list_names = names
        self._names_pattern: re.Pattern[str] | None = None
        self._sent_keys: dict[str, set[str]] = {}

    def apply(self, schema: str, documents: Iterable[Document]) -> list[Document]:
        """Filter the documents that are ready at one moment.

        `schema` is `error`, or the name of their file in docs/reference/schemas.
        """
        # Agents may have been added since the last call.
        self._names_pattern = None
        rule = self.FILTERS.get(schema)
        filtered = () if rule is None else (rule(self, each) for each in documents)
        return [each for each in filtered if each is not None]

    # Documents

    def _filter_status(self, document: Document) -> Document:
        return self._filter_response(
            document,
            *("coordinator", "balancer_address", "machine"),
            hosts=_for_each(self._filter_host),
            differences=self._redact,
            registry=self._filter_registry,
            coordination=self._filter_coordination,
            change=self._filter_change,
            members=self._select_by("member", self._owns_member),
            agents=self._select_by("agent", self._owns_agent),
            silences=self._select_silences,
            services=self._select_services,
            canary=self._select_by("agent", self._owns_agent),
            actors=self._select_by("name", self._owns_actor),
        )

    def _filter_explanation(self, document: Document) -> Document | None:
        agent, actor = document["agent"], document["supervisor"]
        if agent:
            is_own = self._owns_agent(_get_text(agent, "agent"))
        else:
            is_own = bool(actor) and self._owns_actor(_get_text(actor, "name"))
        if not is_own:
            return None
        return self._filter_response(
            document,
            *("cluster_host", "subject", "process_started", "output", "output_path"),
            **dict.fromkeys(("member", "members", "agent", "supervisor", "next", "advice"), self._redact),
            events=self._select_events,
            services=self._select_services,
            slots=self._select_by("member", self._owns_member),
            change=self._filter_change,
            others=lambda others: [
                filtered for each in _as_objects(others) if (filtered := self._filter_explanation(each)) is not None
            ],
        )

    def _filter_events(self, document: Document) -> Document:
        return self._filter_response(document, events=self._select_events)

    def _filter_log_line(self, document: Document) -> Document | None:
        is_remark = not document["member"] and not document["text"]
        is_visible = is_remark or self._owns_member(_get_text(document, "member"))
        return self._filter_response(document, "time", "member", "text") if is_visible else None

    def _filter_overview(self, document: Document) -> Document:
        return self._filter_response(
            document,
            *("now", "token"),
            hosts=_for_each(lambda host: _keep_fields(host, "name", "state", "strategy")),
            problems=self._filter_problems,
            services=self._select_services,
            silences=self._select_silences,
            members=self._filter_members,
            usage=self._filter_members,
            locations=self._follow_table("member", self._owns_member),
            actors=self._follow_table("name", self._owns_actor),
            agents=self._follow_table("agent", self._owns_agent),
        )

    def _filter_usage(self, document: Document) -> Document:
        return self._filter_response(document, "samples")

    def _filter_calls(self, document: Document) -> Document | None:
        is_own = any(map(self._owns_agent, _as_texts(document["agents"])))
        return self._filter_response(document, "service", "samples", agents=self._select_agents) if is_own else None

    def _filter_call_log(self, document: Document) -> Document:
        # Only the services of the token's agents were searched. Another agent may offer one of them, too.
        calls = (each for each in _as_objects(document["calls"]) if self._may_see_call(each))
        return self._filter_response(document, calls=lambda _: list(map(self._redact_fields, calls)))

    def _filter_outcome(self, document: Document) -> Document:
        return self._filter_response(document, "progress", members=self._select_by("member", self._owns_member))

    def _filter_signal(self, document: Document) -> Document:
        return self._filter_response(document, "signal", members=self._select_by("member", self._owns_member))

    def _filter_silences(self, document: Document) -> Document:
        return self._filter_response(document, silences=self._select_silences)

    def _filter_response(self, document: Document, *kept: str, **rules: Rule) -> Document:
        return _keep_fields(document, *_COMMON_FIELDS, *kept, error=self._cut, remarks=self._redact, **rules)

    FILTERS: ClassVar[Mapping[str, Callable[[TokenResponseFilter, Document], Document | None]]] = {
        "call-log": _filter_call_log,
        "calls": _filter_calls,
        "change": _filter_outcome,
        "error": _filter_response,
        "events": _filter_events,
        "explain": _filter_explanation,
        "logs": _filter_log_line,
        "overview": _filter_overview,
        "signal": _filter_signal,
        "silence": _filter_silences,
        "status": _filter_status,
        "top": _filter_status,
        "usage": _filter_usage,
    }

    # Parts about the cluster

    def _filter_host(self, host: object) -> Document:
        return _keep_fields(
            host,
            *_HOST_FIELDS,
            reason=self._cut,
            registry=self._filter_registry,
            change=self._filter_change,
            scaled=self._select_agents,
        )

    def _filter_registry(self, registry: object) -> Document:
        return _keep_fields(registry, "store", "state", "since", reason=self._cut)

    def _filter_coordination(self, view: object) -> Document:
        places = self._select_by("member", self._owns_member)
        return _keep_fields(view, "host", "coordinator", "hosts", "since", trouble=self._cut, places=places)

    def _filter_change(self, change: object) -> Document:
        # The reason begins with the member that has failed. Any other may quote the files.
        is_own = self._owns_agent(_get_text(change, "reason").partition("/")[0])
        texts = dict.fromkeys(("reason", "differs"), self._cut if is_own else lambda text: text and HIDDEN_PLACEHOLDER)
        return _keep_fields(change, "result", "at", "by", "how", "canary", **texts)

    def _filter_problems(self, problems: object) -> list[Document]:
        return [
            {**self._redact_fields(each), "members": members}
            for each in _as_objects(problems)
            if (members := list(filter(self._owns_member, _as_texts(each["members"]))))
            or each["is_host"]
            or (each["service"] and self._owns_agent(_get_text(each, "agent")))
        ]

    # Entries of agents

    def _select_by(self, field: str, is_own: Callable[[str], bool]) -> Rule:
        return lambda entries: [
            self._redact_fields(each) for each in _as_objects(entries) if is_own(_get_text(each, field))
        ]

    def _select_agents(self, agents: object) -> list[str]:
        return list(filter(self._owns_agent, _as_texts(agents)))

    def _select_services(self, services: object) -> list[Document]:
        # Their texts hold only numbers and fixed words.
        found = ((each, self._select_agents(each["agents"])) for each in _as_objects(services))
        return [{**each, "agents": agents} for each, agents in found if agents]

    def _select_silences(self, silences: object) -> object:
        # That of a whole host holds back the alerts of the token's agents, too.
        return self._select_by("agent", lambda name: not name or self._owns_agent(name))(silences)

    def _select_events(self, events: object) -> list[Document]:
        return [self._redact_fields(each) for each in _as_objects(events) if self._owns_event(each)]

    def _filter_members(self, table: object) -> Document:
        return {member: self._redact(each) for member, each in _as_object(table).items() if self._owns_member(member)}

    def _follow_table(self, field: str, is_own: Callable[[str], bool]) -> Rule:
        """Return the filter for the updates of a table, whose entries name their owner in `field`.

        A removed entry is sent as None, which does not show its owner. So the filter remembers the keys that it has
        sent to this client, and passes on only their removals. No two tables may have the same `field`.
        """

        def filter_table(update: object) -> Document:
            table, sent = _as_object(update), self._sent_keys.get(field, set())
            own = {key: self._redact(each) for key, each in table.items() if each and is_own(_get_text(each, field))}
            gone = sent & (table.keys() - own.keys())
            self._sent_keys[field] = (sent | own.keys()) - gone
            return {**own, **dict.fromkeys(gone)}

        return filter_table

    def _redact(self, value: object) -> object:
        """Return a JSON value with each text in it cut off where it names an agent that the token may not see."""
        match value:
            case str():
                return self._cut(value)
            case list() | tuple():
                return [self._redact(each) for each in value]
            case dict():
                return self._redact_fields(value)
            case _:
                return value

    def _redact_fields(self, entry: Document) -> Document:
        return {name: each if name in _NEVER_REDACTED else self._redact(each) for name, each in entry.items()}

    def _cut(self, value: object) -> str:
        text = _as_text(value)
        if not text or _TIMESTAMP.fullmatch(text):
            return text
        self._names_pattern = self._names_pattern or _compile_names(self._list_names())
        other = next((found for found in self._names_pattern.finditer(text) if not self._owns_agent(found[0])), None)
        return text if other is None else text[: other.start()] + HIDDEN_PLACEHOLDER

    # Owners

    def _owns_agent(self, name: str) -> bool:
        return name.lower() in self._agents

    def _owns_member(self, name: str) -> bool:
        return self._owns_agent(MemberName.parse(name).agent)

    def _owns_actor(self, name: str) -> bool:
        return (found := _ACTOR_NAME.fullmatch(name)) is not None and self._owns_agent(found[1])

    def _may_see_call(self, call: Document) -> bool:
        return call["member"] is None or self._owns_member(_get_text(call, "member"))

    def _owns_event(self, event: Document) -> bool:
        # The cluster, a host or a group may have the name of an agent.
        subject = _get_text(event, "subject")
        match event["kind"]:
            case EventKind.MEMBER:
                return self._owns_member(subject)
            case EventKind.AGENT:
                return self._owns_agent(subject)
            case EventKind.ACTOR:
                return self._owns_actor(subject)
            case EventKind.LOCATION:
                return self._owns_agent(subject.rpartition(" at ")[0])
            case EventKind.CONFIGURATION:
                return _get_text(event, "after").startswith("scaled by ") and self._owns_agent(subject)
            case _:
                return False


FILTERED_SCHEMAS: Final = frozenset(TokenResponseFilter.FILTERS)
"""A limited token gets responses of no other schemas."""


def _keep_fields(document: object, *kept: str, **rules: Rule) -> Document:
    """Empty all fields but numbers, the `kept` ones, and those that pass through one of the `rules`."""

    def filter_field(name: str, value: object) -> object:
        if name in kept or value is None or isinstance(value, int | float):
            return value
        if name in rules:
            return rules[name](value)
        return "" if isinstance(value, str) else [] if isinstance(value, list | tuple) else None

    return {name: filter_field(name, value) for name, value in _as_object(document).items()}


def _for_each(rule: Rule) -> Rule:
    return lambda values: [rule(each) for each in _as_list(values)]


# A value of another type than its schema says is a bug. It raises TypeError, so the token gets nothing.


def _as_object(value: object) -> Document:
    if not isinstance(value, dict):
        raise TypeError(f"expected an object, not {type(value).__name__}")
    return value


def _as_list(value: object) -> Iterable[object]:
    if not isinstance(value, list | tuple):
        raise TypeError(f"expected a list, not {type(value).__name__}")
    return value


def _as_text(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError(f"expected a text, not {type(value).__name__}")
    return value


def _as_objects(value: object) -> Iterable[Document]:
    return map(_as_object, _as_list(value))


def _as_texts(value: object) -> Iterable[str]:
    return map(_as_text, _as_list(value))


def _get_text(entry: object, field: str) -> str:
    return _as_text(_as_object(entry)[field])


@lru_cache(maxsize=4)
def _compile_names(names: frozenset[str]) -> re.Pattern[str]:
    """Find the names of agents as whole words.

    The longest name wins, so `Web` is not found in `Web-Admin`. A name directly after `cluster '` is skipped, because
    the cluster may have the same name as an agent.
    """
    words = (rf"{re.escape(name)}(?![^\W_])" for name in sorted(names, key=len, reverse=True))
    return re.compile("|".join([_PORT_HOLDER, *words]).join((r"(?<![^\W_])(?<!cluster ')(?:", ")")))
