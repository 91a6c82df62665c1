"""Reduces an answer of the HTTP API to the part that a token for some agents may see.

Whatever no rule allows is left out: a document of another schema, a field about the cluster, an entry of another agent.
An entry of the token's own agents stays, but a text in it ends where it names another agent. What follows such a name
is about that agent, and may be its output.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from typing import Any, ClassVar, Final

Document = Mapping[str, Any]
Rule = Callable[[Any], Any]
"""Returns the part of a value that the token may see."""

HIDDEN: Final = "[hidden from this token]"

_EXACT: Final = frozenset(
    {"member", "agent", "subject", "name", "parent", "service", "address", "host", "cluster_host", "cluster"}
    | {"state", "phase", "kind", "before", "after", "goal", "progress", "outcome", "standing", "severity"}
    | {"schemaVersion", "schedule", "time_zone", "output", "output_path", "text"}
)
"""The fields of an own entry that stay as they are: its names, fixed words, and the output of its members."""
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\dT[\d:.+Z-]+")
_PORT_HOLDER: Final = "(?<= is taken by )"
"""The name of a process follows, which may be a member of another agent."""
_ACTOR: Final = re.compile(r"(?:agents?|actor)/(.+)")
"""The supervisor of an agent, its own carrier, or a user's actor."""

_HEAD: Final = ("schemaVersion", "cluster", "host")
_HOST: Final = ("name", "address", "state", "since", "answered", "configuration", "version", "balancer_address")


class AnswerFilter:
    """Filters the documents of one answer or stream."""

    def __init__(self, agents: Iterable[str], names: Callable[[], frozenset[str]]) -> None:
        """Take the token's agents, and a function that returns the names of all agents; only texts need it."""
        self._own = frozenset(each.lower() for each in agents)
        self._names = names
        self._pattern: re.Pattern[str] | None = None
        self._sent_locations: set[str] = set()

    def apply(self, schema: str, documents: Iterable[Document]) -> list[Document]:
        """Return what the token may see of some documents.

        Args:
            schema: `error`, or the name of their file in docs/schemas.
            documents: those that are ready at one moment.
        """
        # Agents may have been added since the last call.
        self._pattern = None
        rule = self.RULES.get(schema)
        shown = () if rule is None else (rule(self, each) for each in documents)
        return [each for each in shown if each is not None]

    # Documents

    def _status(self, document: Document) -> Document:
        return self._answer(
            document,
            *("coordinator", "balancer_address", "machine"),
            hosts=_each(self._host),
            differences=self._entry,
            registry=self._registry,
            coordination=self._coordination,
            change=self._change,
            members=self._entries("member", self._is_member),
            agents=self._entries("agent", self._is_agent),
            canary=self._entries("agent", self._is_agent),
            actors=self._entries("name", self._is_actor),
        )

    def _explanation(self, document: Document) -> Document | None:
        agent, actor = document["agent"], document["supervisor"]
        if not (self._is_agent(agent["agent"]) if agent else actor and self._is_actor(actor["name"])):
            return None
        return self._answer(
            document,
            *("cluster_host", "subject", "process_started", "output", "output_path"),
            **dict.fromkeys(("member", "members", "agent", "supervisor", "next", "advice"), self._entry),
            events=self._own_events,
            change=self._change,
            others=lambda others: [shown for each in others if (shown := self._explanation(each)) is not None],
        )

    def _events(self, document: Document) -> Document:
        return self._answer(document, events=self._own_events)

    def _line(self, document: Document) -> Document | None:
        is_remark = not document["member"] and not document["text"]
        is_shown = is_remark or self._is_member(document["member"])
        return self._answer(document, "time", "member", "text") if is_shown else None

    def _overview(self, document: Document) -> Document:
        return self._answer(
            document,
            *("now", "token"),
            hosts=_each(lambda host: _pick(host, "name", "state")),
            problems=self._problems,
            members=self._table_of_members,
            usage=self._table_of_members,
            locations=self._locations,
        )

    def _usage(self, document: Document) -> Document:
        return self._answer(document, "samples")

    def _outcome(self, document: Document) -> Document:
        return self._answer(document, "progress", members=self._entries("member", self._is_member))

    def _answer(self, document: Document, *kept: str, **rules: Rule) -> Document:
        return _pick(document, *_HEAD, *kept, error=self._text, remarks=self._entry, **rules)

    RULES: ClassVar[Mapping[str, Callable[[AnswerFilter, Document], Document | None]]] = {
        "change": _outcome,
        "error": _answer,
        "events": _events,
        "explain": _explanation,
        "logs": _line,
        "overview": _overview,
        "status": _status,
        "top": _status,
        "usage": _usage,
    }
    """By schema."""

    # Parts about the cluster

    def _host(self, host: Document) -> Document:
        return _pick(
            host,
            *_HOST,
            reason=self._text,
            registry=self._registry,
            change=self._change,
            scaled=lambda agents: list(filter(self._is_agent, agents)),
        )

    def _registry(self, registry: Document) -> Document:
        return _pick(registry, "store", "state", "since", reason=self._text)

    def _coordination(self, view: Document) -> Document:
        places = self._entries("member", self._is_member)
        return _pick(view, "host", "coordinator", "hosts", "since", trouble=self._text, places=places)

    def _change(self, change: Document) -> Document:
        # The reason begins with the member that has failed. Any other may quote the files.
        is_own = self._is_agent(change["reason"].partition("/")[0])
        texts = dict.fromkeys(("reason", "differs"), self._text if is_own else lambda text: text and HIDDEN)
        return _pick(change, "result", "at", "by", "how", "canary", **texts)

    def _problems(self, problems: Iterable[Document]) -> list[Document]:
        own = (each for each in problems if each["is_host"] or any(map(self._is_member, each["members"])))
        return [{**self._entry(each), "members": list(filter(self._is_member, each["members"]))} for each in own]

    # Entries of agents

    def _entries(self, field: str, is_own: Callable[[str], bool]) -> Rule:
        return lambda entries: [self._entry(each) for each in entries if is_own(each[field])]

    def _own_events(self, events: Iterable[Document]) -> list[Document]:
        return [self._entry(each) for each in events if self._is_event(each)]

    def _table_of_members(self, table: Document) -> Document:
        return {member: self._entry(each) for member, each in table.items() if self._is_member(member)}

    def _locations(self, table: Document) -> Document:
        """Return the own locations. A removed one no longer names its member, so the sent ones are remembered."""
        own = {key: self._entry(each) for key, each in table.items() if each and self._is_member(each["member"])}
        gone = self._sent_locations & (table.keys() - own.keys())
        self._sent_locations = (self._sent_locations | own.keys()) - gone
        return {**own, **dict.fromkeys(gone)}

    def _entry(self, value: Any) -> Any:
        """Return a value about an own agent, with each text cut where it names another one."""
        match value:
            case str():
                return self._text(value)
            case list() | tuple():
                return [self._entry(each) for each in value]
            case dict():
                return {name: each if name in _EXACT else self._entry(each) for name, each in value.items()}
            case _:
                return value

    def _text(self, text: str) -> str:
        if not text or _TIME.fullmatch(text):
            return text
        self._pattern = self._pattern or _compile_names(self._names())
        other = next((found for found in self._pattern.finditer(text) if not self._is_agent(found[0])), None)
        return text if other is None else text[: other.start()] + HIDDEN

    # Owners

    def _is_agent(self, name: str) -> bool:
        return name.lower() in self._own

    def _is_member(self, name: str) -> bool:
        return self._is_agent(name.rpartition("/")[0])

    def _is_actor(self, name: str) -> bool:
        return (found := _ACTOR.fullmatch(name)) is not None and self._is_agent(found[1])

    def _is_event(self, event: Document) -> bool:
        # The cluster, a host or a group may have the name of an agent.
        subject = event["subject"]
        match event["kind"]:
            case "member":
                return self._is_member(subject)
            case "agent":
                return self._is_agent(subject)
            case "actor":
                return self._is_actor(subject)
            case "location":
                return self._is_agent(subject.rpartition(" at ")[0])
            case "configuration":
                return event["after"].startswith("scaled by ") and self._is_agent(subject)
            case _:
                return False


FILTERED_SCHEMAS: Final = frozenset(AnswerFilter.RULES)
"""A token for some agents gets no other documents."""


def _pick(document: Document, *kept: str, **rules: Rule) -> Document:
    """Return a document with the kept fields, and with the results of the rules. Other fields keep only numbers."""

    def shown(name: str, value: Any) -> Any:
        if name in kept or value is None or isinstance(value, int | float):
            return value
        if name in rules:
            return rules[name](value)
        return "" if isinstance(value, str) else [] if isinstance(value, list | tuple) else None

    return {name: shown(name, value) for name, value in document.items()}


def _each(rule: Rule) -> Rule:
    return lambda values: [rule(each) for each in values]


@lru_cache(maxsize=4)
def _compile_names(names: frozenset[str]) -> re.Pattern[str]:
    """Return a pattern for names as whole words. The longest wins, so `Web` is not found in `Web-Admin`.

    The cluster may have the name of an agent.
    """
    words = (rf"{re.escape(name)}(?![^\W_])" for name in sorted(names, key=len, reverse=True))
    return re.compile("|".join([_PORT_HOLDER, *words]).join((r"(?<![^\W_])(?<!cluster ')(?:", ")")))
