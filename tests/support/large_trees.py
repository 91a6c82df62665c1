"""The status of a host with many agents, each with one member that serves."""

from __future__ import annotations

from quaestor_actors.actors.messages.view import ActorView, AgentView, MemberView, TreeView

_STARTED_AT = 1_800_000_000.0


def build_large_tree(count: int) -> TreeView:
    """Return a tree with the agents Sleeper0, Sleeper1 and so on."""
    names = {f"Sleeper{number}": number for number in range(count)}
    return TreeView(
        cluster="large",
        actors=tuple(
            ActorView(
                name=f"agent/{name}",
                parent="root",
                state="running",
                reason="",
                since=_STARTED_AT + number,
                pid=7,
                restarts=0,
            )
            for name, number in names.items()
        ),
        agents=tuple(
            AgentView(agent=name, phase="running", reason="", waits_for=(), strategy="one_for_one", restart="permanent")
            for name in names
        ),
        members=tuple(
            MemberView(
                member=f"{name}/1",
                state="serving",
                reason=f"pid {1000 + number} runs",
                since=_STARTED_AT + number,
                pid=1000 + number,
                host="localhost",
                port=None,
                restarts=0,
                incarnation=1,
            )
            for name, number in names.items()
        ),
        balancer_address=None,
    )
