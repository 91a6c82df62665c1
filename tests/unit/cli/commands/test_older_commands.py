"""A plan for a command of an earlier version."""

from dataclasses import fields, replace

from support.simple_tree import agent

from quaestor_actors.actors.messages.operator import PlanReply, PlanRequest


def test__plan__for_a_command_of_0_2_0__whose_agents_lack_the_later_fields(start):
    tree = start(agent(ports=()))
    sent = agent(count=3, ports=())
    names = [field.name for field in fields(sent)]
    for name in names[names.index("never_run_twice") :]:
        object.__delattr__(sent, name)
    tree.send(tree.root, PlanRequest(request_id="", spec=replace(tree.spec, agents=(sent,))))
    tree.settle()
    (reply,) = (each for each in tree.heard if isinstance(each, PlanReply))
    assert [(each.verb, each.subject) for each in reply.plan.actions] == [("start", "Worker/3")]
