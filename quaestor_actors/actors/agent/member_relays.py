"""Keeps an output relay for each of an agent's members that has a process."""

from __future__ import annotations

import os
import time
from functools import partial
from pathlib import Path
from stat import S_ISREG

from quaestor_actors.actors.agent.child_reaper import ChildReaper
from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.adapters.members import output_relay
from quaestor_actors.adapters.members.output_relay import OutputRelay
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.process_id import ProcessId

REPAIR_DELAY_S = 0.5
MAX_WAIT_FOR_LAST_OUTPUT_S = 0.5
"""How long all supervisors together wait for the last lines of the members that have ended at one moment."""


class MemberRelays:
    """The relays of one agent, by member name. A member and its successor share one."""

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._relays: dict[str, OutputRelay] = {}
        self._without_reader: set[str] = set()

    def prepare(self, name: str, log: Path, status: os.stat_result | None) -> Path:
        """Return the path to which a member's next process writes. A named pipe needs no relay."""
        if name in self._relays and not self._relays[name].writes_to(status):
            self.close(name)
        if name not in self._relays and (status is None or S_ISREG(status.st_mode)):
            self._add(name, self._agent.env.create_adapter(output_relay.open_relay, log))
        return self.get_path(name, log)

    def adopt(self, name: str, log: Path, process: ProcessId) -> None:
        """Take over the relay of a process that an earlier supervisor has started."""
        if name not in self._relays:
            create = self._agent.env.create_adapter
            readers = self._agent.cache_result_during_message("readers", partial(create, output_relay.find_readers))
            self._add(name, create(output_relay.adopt_relay, log, process, readers))

    def get_path(self, name: str, log: Path) -> Path:
        """Return the path to which a member writes."""
        return self._relays[name].path if name in self._relays else log

    def get_reader(self, name: str) -> ProcessId | None:
        """Return the process that writes a member's log, or None if no relay does."""
        relay = self._relays.get(name)
        return None if relay is None or relay.reader is None else relay.reader.process

    def repair(self) -> dict[str, ProcessId]:
        """Start the readers that have been killed, and return them by member name."""
        return {name: reader for name in list(self._without_reader) if (reader := self._start_reader(name))}

    def wait_until_written(self, name: str) -> None:
        """Wait until a member's output so far is in its log."""
        if name in self._relays:
            began = self._agent.cache_result_during_message("last output", time.monotonic)
            self._relays[name].wait_until_written(began + MAX_WAIT_FOR_LAST_OUTPUT_S)

    def close(self, name: str) -> None:
        """Let a member's relay end with the last process that writes to it."""
        if name in self._without_reader:
            # What waits in the pipe would be lost.
            self._start_reader(name)
        self._without_reader.discard(name)
        if (relay := self._relays.pop(name, None)) is not None:
            relay.close()
            if relay.reader is not None:
                self._agent.unwatch(relay.reader.pidfd)
                self._agent.get_shared_part(ChildReaper).reap_later(relay.reader)

    def _add(self, name: str, relay: OutputRelay | None) -> None:
        if relay is not None:
            self._relays[name] = relay
            self._watch_reader(name)

    def _start_reader(self, name: str) -> ProcessId | None:
        self._without_reader.discard(name)
        try:
            self._relays[name].start_reader()
        except OSError as error:
            self._agent.log.warning("cannot start the output relay of %s: %s", name, error)
        self._watch_reader(name)
        return self.get_reader(name)

    def _watch_reader(self, name: str) -> None:
        if (reader := self._relays[name].reader) is not None:
            self._agent.watch(reader.pidfd, partial(self._on_reader_ended, name, reader))
            return
        # Meanwhile the pipe keeps the output.
        self._without_reader.add(name)
        self._agent.call_in(self._agent.poll_logs, REPAIR_DELAY_S)

    def _on_reader_ended(self, name: str, reader: WatchedProcess) -> None:
        self._agent.unwatch(reader.pidfd)
        self._relays[name].reader, ending = None, self._agent.env.processes.reap(reader)
        self._agent.log.warning("the output relay of %s has ended: %s", name, ending.reason)
        self._watch_reader(name)
