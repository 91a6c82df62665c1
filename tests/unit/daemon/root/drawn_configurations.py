"""Random configurations of a small shop, and the edits that lead from one to the next."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any

from hypothesis import strategies as st

SERVERS = ("Store", "Web", "Mail")
STEPS = ("Migrate", "Seed")
JOB = "Report"
ROLES = ("Store", "Migrate", "Seed", "Web", "Mail", JOB)
"""An agent depends only on those before it."""
_PROGRAMS = dict(zip(ROLES, ("/bin/cat", "/bin/true", "/bin/false", "/bin/echo", "/bin/date", "/bin/ls"), strict=True))
"""They never run, but must exist."""
MOST_MEMBERS = 3
SETTLE_S = 2


class Behavior(StrEnum):
    """What a program does after its start. A one-off step fails with each but the first."""

    GOOD = "good"
    CRASHES = "crashes"
    BLAMES_BIND = "blames-bind"
    """It crashes, with words that also a taken port causes."""
    CRASHES_LATE = "crashes-late"
    """It serves, but not for the settling time."""
    NEVER_SERVES = "never-serves"


@dataclass(frozen=True, slots=True)
class Program:
    """One version of an agent's code."""

    version: int = 1
    behavior: Behavior = Behavior.GOOD

    @classmethod
    def parse(cls, arguments: str) -> Program:
        version, behavior = arguments.split()
        return cls(int(version.removeprefix("v")), Behavior(behavior))

    @property
    def is_good(self) -> bool:
        return self.behavior is Behavior.GOOD

    def __str__(self) -> str:
        return f"v{self.version} {self.behavior}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Agent:
    """What the files say about an agent."""

    role: str
    """Its first name, and the name of its service."""
    is_present: bool = True
    is_renamed: bool = False
    program: Program = field(default_factory=Program)
    count: int = 1
    has_fixed_ports: bool = False
    first_port: int = 0
    max_surge: int | None = None
    never_runs_twice: bool = False
    needs: tuple[str, ...] = ()
    """The roles on which it depends, if they are present."""

    @property
    def name(self) -> str:
        return f"New{self.role}" if self.is_renamed else self.role

    @property
    def ports(self) -> tuple[int, ...]:
        return tuple(range(self.first_port, self.first_port + self.count)) if self.has_fixed_ports else ()

    @property
    def may_stop_first(self) -> bool:
        """Whether the manual gives a reason why its members may have no successors."""
        return self.has_fixed_ports or self.max_surge == 0 or self.never_runs_twice

    def port_of(self, member: str) -> int | None:
        return self.first_port + number_of(member) - 1 if self.ports else None


@dataclass(frozen=True, slots=True, repr=False)
class Edit:
    """Other values for one agent."""

    role: str
    values: Mapping[str, Any]

    def apply(self, agents: dict[str, Agent], _version: int) -> None:
        agents[self.role] = replace(agents[self.role], **self.values)

    def __repr__(self) -> str:
        return f"Edit({self.role!r}, {self.values!r})"


@dataclass(frozen=True, slots=True, repr=False)
class NewCode:
    """The next version of some programs. Only the first may be bad; a job has no trial, so it never is."""

    roles: tuple[str, ...]
    behavior: str = Behavior.GOOD.value

    def apply(self, agents: dict[str, Agent], version: int) -> None:
        for role in self.roles:
            behavior = Behavior(self.behavior) if role == self.roles[0] != JOB else Behavior.GOOD
            agents[role] = replace(agents[role], program=Program(version, behavior))

    def __repr__(self) -> str:
        return f"NewCode({self.roles!r}, {self.behavior!r})"


@dataclass(frozen=True, slots=True)
class Rename:
    """An agent gets its other name."""

    role: str

    def apply(self, agents: dict[str, Agent], _version: int) -> None:
        agents[self.role] = replace(agents[self.role], is_renamed=not agents[self.role].is_renamed)


@dataclass(frozen=True, slots=True)
class MovePorts:
    """All fixed ports move, so that each member wants the port of its neighbour."""

    by: int

    def apply(self, agents: dict[str, Agent], _version: int) -> None:
        agents.update({role: replace(agents[role], first_port=agents[role].first_port + self.by) for role in SERVERS})


@dataclass(frozen=True, slots=True)
class SwapPorts:
    """Two agents get each other's ports."""

    one: str
    other: str

    def apply(self, agents: dict[str, Agent], _version: int) -> None:
        one, other = agents[self.one], agents[self.other]
        agents[self.one] = replace(one, first_port=other.first_port, has_fixed_ports=other.has_fixed_ports)
        agents[self.other] = replace(other, first_port=one.first_port, has_fixed_ports=one.has_fixed_ports)


AnyEdit = Edit | NewCode | Rename | MovePorts | SwapPorts


class Draft:
    """One state of the file with the agents."""

    def __init__(self, roles: Mapping[str, Agent]) -> None:
        self._roles = roles
        present = [_limit_count(each) for each in roles.values() if each.is_present]
        # Only a dependent makes an agent a one-off step.
        needed = {role for each in present if each.role in SERVERS for role in each.needs}
        self.agents = {each.name: each for each in present if each.role not in STEPS or each.role in needed}
        self.text = json.dumps({"agents": {name: self._keys(each) for name, each in self.agents.items()}}).encode()

    @classmethod
    def first(cls, edits: Iterable[AnyEdit]) -> Draft:
        """Return a shop with good programs. Without edits it has one member of Web."""
        roles = {role: Agent(role=role, is_present=role in {"Web", *STEPS}) for role in ROLES}
        for index, role in enumerate(SERVERS):
            roles[role] = replace(roles[role], first_port=7100 + 100 * index)
        return cls(roles).edit(edits, version=1)

    def edit(self, edits: Iterable[AnyEdit], *, version: int) -> Draft:
        """Return the next release. It also repairs the bad programs of this one."""
        roles = dict(self._roles)
        repairs = NewCode(tuple(role for role, each in roles.items() if not each.program.is_good))
        for each in (repairs, *edits):
            each.apply(roles, version)
        return Draft(roles)

    @property
    def is_good(self) -> bool:
        return all(each.program.is_good for each in self.agents.values())

    def list_dependencies(self, agent: Agent) -> list[Agent]:
        return [each for each in self.agents.values() if each.role in agent.needs]

    def list_all_dependencies(self, agent: Agent) -> list[Agent]:
        """Return the direct dependencies and theirs."""
        return [
            each for direct in self.list_dependencies(agent) for each in (direct, *self.list_all_dependencies(direct))
        ]

    def needs_store(self, role: str) -> bool:
        needed = (self.list_all_dependencies(each) for each in self.agents.values() if each.role == role)
        return any(other.role == "Store" for others in needed for other in others)

    def _keys(self, agent: Agent) -> dict[str, Any]:
        conditions = {
            each.name: "completed" if each.role in STEPS else "serving" for each in self.list_dependencies(agent)
        }
        keys: dict[str, Any] = {"commandLineArguments": str(agent.program), "dependsOn": conditions or None}
        if agent.role == JOB:
            keys |= {"schedule": "*/10 * * * * *", "timeZone": "UTC"}
        elif agent.role in STEPS:
            keys |= {"probe": "none", "restart": "temporary"}
        else:
            keys |= {
                "serviceNames": [agent.role],
                "processCount": agent.count,
                "ports": list(agent.ports) or None,
                "maxSurge": None if agent.never_runs_twice else agent.max_surge,
                "neverRunTwice": agent.never_runs_twice or None,
                "settleSeconds": SETTLE_S,
                "startupWaitSeconds": 3,
                "backoffMaxSeconds": 8,
            }
        if agent.role == "Mail":
            # The others reach the limit of failed starts instead.
            keys |= {"intensity": 15, "periodSeconds": 600}
        return {"executablePath": _PROGRAMS[agent.role]} | {
            key: value for key, value in keys.items() if value is not None
        }


def _limit_count(agent: Agent) -> Agent:
    return replace(agent, count=1) if agent.never_runs_twice else agent


def agent_of(member: str) -> str:
    return member.partition("/")[0]


def number_of(member: str) -> int:
    return int(member.partition("/")[2])


def role_of(member: str) -> str:
    """Return the role of a member or an agent."""
    return agent_of(member).removeprefix("New")


def _list_edits() -> list[Edit]:
    values: list[dict[str, Any]] = [{"count": count} for count in range(1, MOST_MEMBERS + 1)]
    values += [{key: flag} for key in ("has_fixed_ports", "never_runs_twice") for flag in (True, False)]
    values += [{"max_surge": 0}, {"max_surge": None}]
    edits = [Edit(role, each) for role in SERVERS for each in values]
    edits += [Edit(role, {"is_present": flag}) for role in ("Store", "Mail", JOB) for flag in (True, False)] * 2
    return edits + [Edit(role, {"needs": needs}) for role, choices in _NEEDS.items() for needs in choices]


_NEEDS = {
    "Web": ((), ("Migrate",), ("Store",), ("Store", "Migrate"), ("Migrate", "Seed")),
    "Mail": ((), ("Migrate",), ("Web",), ("Store",)),
    "Migrate": ((), ("Store",)),
    "Seed": ((), ("Migrate",)),
    JOB: ((), ("Store",)),
}


def _draw_first_values(role: str) -> st.SearchStrategy[Edit]:
    values: dict[str, st.SearchStrategy[Any]] = {"needs": st.sampled_from(_NEEDS.get(role, ((),)))}
    if role in {"Store", "Mail", JOB}:
        values["is_present"] = st.booleans()
    if role in SERVERS:
        values["count"] = st.integers(1, MOST_MEMBERS)
        values["has_fixed_ports"] = st.sampled_from([False, False, True])
        values["never_runs_twice"] = st.sampled_from([False, False, False, True])
    return st.fixed_dictionaries(values).map(
        lambda drawn: Edit(
            role, {key: each for key, each in drawn.items() if each != getattr(Agent(role=role, is_present=False), key)}
        )
    )


FIRST_EDITS = st.tuples(*map(_draw_first_values, ROLES)).map(lambda edits: [each for each in edits if each.values])

_WHOLE_RELEASES = [(first, *(role for role in ROLES if role != first)) for first in ("Web", *ROLES[:-1])]
NEW_CODE = st.builds(
    NewCode,
    st.sampled_from(
        [("Web",), ("Web",), ("Migrate", "Web"), ("Migrate",), ("Store",), ("Mail", JOB), *_WHOLE_RELEASES]
    ),
    st.sampled_from([Behavior.GOOD.value] * 3 + [each.value for each in Behavior]),
)
OTHER_EDITS = st.one_of(
    st.sampled_from(_list_edits()),
    st.sampled_from([Rename(role) for role in ("Web", "Store", "Mail", "Migrate", JOB)]),
    st.sampled_from([MovePorts(1), MovePorts(-1), SwapPorts("Web", "Mail"), SwapPorts("Web", "Store")]),
)
RELEASES = st.sampled_from([(0, 1), (1, 1), (1, 1), (2, 1), (1, 0), (2, 0)]).flatmap(
    lambda sizes: st.tuples(*sizes[0] * [OTHER_EDITS], *sizes[1] * [NEW_CODE]).map(list)
)
