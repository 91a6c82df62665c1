"""The prober passes on to its probes what a supervisor wants to have watched."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from support.simple_system import SimpleSystem
from support.simple_tree import FIRST_PORT

from quaestor_actors.actors.agent.prober import ProberActor
from quaestor_actors.actors.messages.prober import HealthUpdate, ProbePlan, StartProber, WatchAgent, WatchMember
from quaestor_actors.actors.messages.supervision import ActorIdentity, CarriedActorMessage
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.probe import ProbeSpec


def test__two_processes_share_a_port__each_is_watched_for_itself(tmp_path: Path) -> None:
    plan = ProbePlan(probe=ProbeSpec(), interval_s=1.0, timeout_s=1.0, host_name="localhost", service_names=())
    with closing(SimpleSystem(seed=0)) as system:
        prober = system.create_actor(ProberActor)
        identity = ActorIdentity(cluster="demo", name="prober", incarnation=1)
        system.send(prober, StartProber(identity=identity, directory=tmp_path))
        processes = [system.processes.start("server", port=FIRST_PORT) for _ in range(2)]
        system.world.healths[processes[1].start_ticks] = Health.NOT_SERVING
        members = tuple(
            WatchMember(member_id=f"Worker/{number}", incarnation=1, port=FIRST_PORT, plan=plan, process=process.id)
            for number, process in enumerate(processes, start=1)
        )
        system.send(prober, WatchAgent(agent="Worker", supervisor="agent/Worker", members=members))
        while system.step():
            system.world.look()
        news = [each.message for each in system.heard if isinstance(each, CarriedActorMessage)]
    healths = {each.member_id: each.health for one in news if isinstance(one, HealthUpdate) for each in one.changes}
    assert healths == {"Worker/1": Health.SERVING, "Worker/2": Health.NOT_SERVING}
