"""Faults in the actors and their adapters."""

from __future__ import annotations

from repo.mutants.planting import Fault

_ACTORS = ("tests/scenarios", "tests/unit/actors", "tests/unit/daemon/root")
_CARRIER = ("tests/unit/actors/test_carrier.py", "tests/unit/core/tree/test_carried_actors.py")
_PROCESSES = ("tests/unit/adapters/members/test_processes.py",)
_STATE = ("tests/unit/adapters/records/test_state_file.py", "tests/unit/actors/agent/test_agent_machine.py")
_FRAMES = (
    "tests/unit/transport/test_sealing.py",
    "tests/unit/transport/test_frames.py",
    "tests/unit/transport/test_transport.py",
)
_HEALTH = ("tests/unit/adapters/health/test_health.py", "tests/unit/adapters/health/test_health_sharing.py")
_FRONTEND = ("tests/unit/adapters/balancing/test_frontend.py", "tests/unit/adapters/balancing/test_balancer.py")
_LINK = ("tests/unit/adapters/etcd/test_store_thread.py",)

FAULTS_OF_ACTORS = (
    Fault(
        name="agent: nothing is written down",
        file="actors/agent/member_effects.py",
        old="        self._state_recorder.save(group)\n",
        new="",
        tests=_ACTORS,
    ),
    Fault(
        name="agent: the registry is not told again after it was replaced",
        file="actors/agent/registrations.py",
        old="self._supervisor.send(self._registry, message)",
        new="_ = message",
        tests=_ACTORS,
    ),
    Fault(
        name="agent: a new prober is told nothing",
        file="actors/agent/member_probes.py",
        old="self._prober = prober\n        self.sync_watches(group)",
        new="self._prober = prober",
        tests=_ACTORS,
    ),
    Fault(
        name="agent: announces what does not serve",
        file="actors/agent/registrations.py",
        old="if member.state is MemberState.SERVING]",
        new="if member.port is not None]",
        tests=_ACTORS,
    ),
    Fault(
        name="agent: its timer is not set again",
        file="actors/agent/decider.py",
        old=(
            "self._supervisor.wake_at(NEXT_DECISION_WAKE_KEY, min((at for at in times if at is not None"
            "), default=None))"
        ),
        new=(
            "if NEXT_DECISION_WAKE_KEY not in self._supervisor._wake_keys:\n"
            "            self._supervisor.wake_at(NEXT_DECISION_WAKE_KEY, min((at for at in times if at"
            " is not None), default=None))"
        ),
        tests=_ACTORS,
    ),
    Fault(
        name="agent: duplicates are left alone",
        file="actors/agent/adoption.py",
        old="processes.kill_duplicate_process(duplicate)",
        new="pass",
        tests=_ACTORS,
    ),
    Fault(
        name="root: a new agent supervisor misses a change",
        file="daemon/root/introductions.py",
        old="        self._send_updates_to_new_supervisor(name, address)\n",
        new="",
        tests=_ACTORS,
    ),
    Fault(
        name="root: balancers do not follow the registry",
        file="daemon/root/introductions.py",
        old="self._root_actor.send(registry, SubscribeToRegistry(follower=follower))",
        new="pass",
        tests=_ACTORS,
    ),
    Fault(
        name="actor: a crash is swallowed",
        file="actors/base.py",
        old="self._report_crash_and_end(error)",
        new='self.log.error("crashed: %s", error)',
        tests=_ACTORS,
    ),
    Fault(
        name="actor: a moved wakeup comes at the old time",
        file="actors/wakeups.py",
        old="        self._times[key] = at\n",
        new="        self._times.setdefault(key, at)\n",
        tests=_ACTORS,
    ),
    Fault(
        name="carrier: an exception of one actor ends all",
        file="actors/carrier.py",
        old="        except Exception as error:",
        new="        except ZeroDivisionError as error:",
        tests=_CARRIER,
    ),
    Fault(
        name="carrier: an actor that has crashed goes on",
        file="actors/carrier.py",
        old="            self.end_carried_actor(actor)\n",
        new="",
        tests=_CARRIER,
    ),
    Fault(
        name="carrier: its end leaves the actors that it carried without a process",
        file="core/tree/child_actors.py",
        old="if c.carrier_name == event.name and c.state not in STATES_WITHOUT_PROCESS",
        new="if not c.carrier_name and c.spec.name != event.name and c.state not in STATES_WITHOUT_PROCESS",
        tests=_CARRIER,
    ),
    Fault(
        name="carrier: its end counts as a failure of every actor that it carried",
        file="core/tree/child_actors.py",
        old="state.children[name], now, has_lost_process=True)",
        new="state.children[name], now)",
        tests=_CARRIER,
    ),
    Fault(
        name="prober: a new supervisor does not hear what is known",
        file="actors/agent/prober.py",
        old="self._report_to_supervisor(message.agent, [each for each in known if each is not None], [])",
        new="_ = known",
        tests=_ACTORS,
    ),
    Fault(
        name="processes: adopted by pid only",
        file="adapters/machine/watched_process.py",
        old="if read_start_ticks(process.pid) != process.start_ticks:",
        new="if read_start_ticks(process.pid) is None:",
        tests=_PROCESSES,
    ),
    Fault(
        name="processes: grandchildren live on",
        file="adapters/members/processes.py",
        old="        signal_group(watched, signal.SIGKILL)\n        pid, status, usage",
        new="        pid, status, usage",
        tests=_PROCESSES,
    ),
    Fault(
        name="processes: members inherit our descriptors",
        file="adapters/members/launching.py",
        old="            os.set_inheritable(descriptor, False)  # noqa: FBT003 - positional only",
        new="            os.get_inheritable(descriptor)",
        tests=_PROCESSES,
    ),
    Fault(
        name="state file: a file of another boot counts",
        file="adapters/records/state_file.py",
        old=(
            'if not records or (records[0].get("version"), records[0].get("boot")) != (FORMAT_VERSION, read_boot_id()):'
        ),
        new='if not records or records[0].get("version") != FORMAT_VERSION:',
        tests=_STATE,
    ),
    Fault(
        name="state file: removed members are kept",
        file="adapters/records/state_file.py",
        old='yield {"gone": name}',
        new='yield {"left": name}',
        tests=_STATE,
    ),
    Fault(
        name="frames: the same frame counts twice",
        file="transport/sealing.py",
        old="and not self._record_frame_counter_if_new(sender, counter, now),",
        new="and self._record_frame_counter_if_new(sender, counter, now) and False,",
        tests=_FRAMES,
    ),
    Fault(
        name="frames: old ones are accepted",
        file="transport/sealing.py",
        old="if not is_answer and not oldest <= sealed_at <= now + self._max_clock_skew_s:",
        new="if not is_answer and not sealed_at <= now + self._max_clock_skew_s:",
        tests=_FRAMES,
    ),
    Fault(
        name="frames: the receiver's clock goes back",
        file="transport/sealing.py",
        old="self._booted_at = max(self._booted_at, self._wall_clock() - self._boot_clock())",
        new="self._booted_at = self._wall_clock() - self._boot_clock()",
        tests=_FRAMES,
    ),
    Fault(
        name="frames: a sender with another clock is not told the time",
        file="transport/transport.py",
        old="        self._send_answer(connection, self._frame_cipher.seal_timestamp_rejection(late, name))\n",
        new="",
        tests=_FRAMES,
    ),
    Fault(
        name="events: times are not corrected when the clock was set",
        file="adapters/records/event_log.py",
        old='document["at"] += correction_s',
        new='document["at"] += 0',
        tests=("tests/unit/adapters/records/test_event_log.py",),
    ),
    Fault(
        name="frames: for another actor are accepted",
        file="transport/sealing.py",
        old="head + payload, destination)",
        new='head + payload, b"")',
        tests=_FRAMES,
    ),
    Fault(
        name="health: a silent server counts as healthy",
        file="adapters/health/grpc_health.py",
        old='self._report_unresponsive_server(Health.TIMEOUT, f"no answer {within}")',
        new="pass",
        tests=_HEALTH,
    ),
    Fault(
        name="health: a busy server counts as hung",
        file="adapters/health/grpc_health.py",
        old="            if is_alive:\n",
        new="            if not is_alive:\n",
        tests=("tests/unit/adapters/health/test_busy_servers.py",),
    ),
    Fault(
        name="frontend: negative counts are answered",
        file="adapters/balancing/frontend.py",
        old="    if max_count < 0:\n",
        new="    if max_count < -(2**31):\n",
        tests=_FRONTEND,
    ),
    Fault(
        name="store thread: the next store is not tried",
        file="adapters/etcd/store_thread.py",
        old="self._candidate_stores.append(self._candidate_stores.pop(0))",
        new="pass",
        tests=_LINK,
    ),
)
