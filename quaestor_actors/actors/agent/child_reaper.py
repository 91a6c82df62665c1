"""Reaps the children of a carrier that are no members. They may outlive the supervisors that have started them."""

from __future__ import annotations

from functools import partial

from quaestor_actors.actors.carrier import Carrier
from quaestor_actors.adapters.members.processes import WatchedProcess


class ChildReaper:
    """Watches processes until they end, and leaves their process groups alone."""

    def __init__(self, carrier: Carrier) -> None:
        """Begin without any processes."""
        self._carrier = carrier

    def reap_later(self, watched: WatchedProcess, name: str = "") -> None:
        """Take over a process and its descriptor. If it has a name, its failure is logged."""
        self._carrier.watch(watched.pidfd, partial(self._on_ended, watched, name))

    def _on_ended(self, watched: WatchedProcess, name: str) -> None:
        self._carrier.unwatch(watched.pidfd)
        ending = self._carrier.env.processes.reap(watched, ends_group=False)
        if name and not ending.normal:
            self._carrier.log.warning("%s has ended: %s", name, ending.reason)
