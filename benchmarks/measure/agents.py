"""Many different services, each with one member: what a supervisor takes for the number of them.

We call such a service an agent. It is a program of supervisord, a watcher of circus, and a service directory of runit,
s6 and daemontools.
"""

from __future__ import annotations

import time
from functools import partial

from figures import AGENTS
from peers.peer import Peer, among, different_sleepers

from measure import idle, processes
from measure.follower import following
from measure.memory import BYTES_PER_MB, KB_PER_MB, SETTLE_S
from measure.restart import kill_some
from measure.scale import stop
from measure.session import Session, deployed, start


def measure(session: Session) -> None:
    """Let every peer have its turn with each number of agents, in each round; then let all of them rest together."""
    for number in range(session.thoroughness.agents_rounds):
        for agents in AGENTS:
            session.each(f"agents: {agents}, round {number + 1}", partial(_turn, session, agents))
    fewest, *_, most = AGENTS
    for agents in (fewest, most):
        idle.rest(
            session, partial(different_sleepers, agents), what=f"agents: {agents}", sample=f"agents_{agents}_idle"
        )
    for peer in session.peers:
        if (more_mb := _difference(session, peer, "pss_mb")) is not None:
            session.figures.add("agent_kb", peer, more_mb * KB_PER_MB / (most - fewest))
        if (more_percent := _difference(session, peer, "idle_percent")) is not None:
            session.figures.add("agents_idle_more_percent", peer, more_percent)


def _difference(session: Session, peer: str, name: str) -> float | None:
    """Return by how much a figure of the most agents is above that of the fewest."""
    low, high = (session.figures.value(f"agents_{agents}_{name}", peer) for agents in (AGENTS[0], AGENTS[-1]))
    return None if low is None or high is None else high - low


def _turn(session: Session, agents: int, peer: Peer) -> None:
    sample = f"agents_{agents}_"
    workloads = different_sleepers(agents)
    with following(among(workloads)) as follower, deployed(session, peer, *workloads) as deployment:
        session.figures.add(f"{sample}start_s", peer.name, start(deployment, follower, members=agents))
        time.sleep(SETTLE_S)
        session.figures.add(f"{sample}pss_mb", peer.name, processes.proportional_bytes(deployment.own()) / BYTES_PER_MB)
        within_s = session.thoroughness.agents_restart_s
        kill_some(session, peer, deployment, follower, within_s=within_s, sample=sample)
        # daemontools and runit sleep for a second after they have started a member, and would stop only then.
        time.sleep(SETTLE_S)
        stopped_s, gone_s = stop(deployment, follower)
        session.figures.add(f"{sample}stop_s", peer.name, stopped_s)
        session.figures.add(f"{sample}gone_s", peer.name, gone_s)
