"""What the root tells `quaestor exec` about a member."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.operator import MemberSettingsReply, MemberSettingsRequest
from quaestor_actors.core.hosts.member_choice import choose_member
from quaestor_actors.core.spec import Floating
from quaestor_actors.errors import ConflictError


def test__member_with_a_free_port__has_that_of_its_process(start: Callable[..., SimpleTree]) -> None:
    tree = start(agent(ports=(), secrets=(("PASSWORD", "correct-horse"),)))
    for selector in ("worker/2", "Worker/3"):
        tree.send(tree.root, MemberSettingsRequest(request_id=selector, selector=selector))
    tree.settle()
    found, refused = (each for each in tree.heard if isinstance(each, MemberSettingsReply))
    assert found.settings is not None
    assert (found.settings.number, found.settings.port) == (2, tree.shown("Worker/2").port)
    assert (dict(found.settings.agent.secrets), "horse" in repr(found)) == ({"PASSWORD": "correct-horse"}, False)
    assert refused.refusal == "there is no agent or member 'Worker/3'. Its members: Worker/1, Worker/2"


def test__floating_agent__any_member_can_be_named_on_this_host() -> None:
    agents = [
        agent(name, count=3, floating=Floating(agent=name, count=3), numbers=here)
        for name, here in (("Worker", (2,)), ("Away", ()))
    ]
    numbers = [choose_member(each, agents, host="a1")[1] for each in ("Worker", "Worker/3@A1", "Away")]
    assert numbers == [2, 3, 1]
    with pytest.raises(ConflictError, match="run it on a2"):
        choose_member("Worker@a2", agents, host="a1")
