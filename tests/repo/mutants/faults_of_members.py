"""Faults in the life of a member, its adoption, its start and its state file."""

from __future__ import annotations

from repo.mutants.planting import Fault

_MEMBERS = (
    "tests/unit/core/member/test_lifecycle.py",
    "tests/unit/core/agent/test_group.py",
    "tests/unit/core/agent/test_strategies.py",
    "tests/unit/core/test_restarts_model.py",
    "tests/unit/core/agent/test_found_by_models.py",
    "tests/unit/core/agent/test_group_model.py",
    "tests/unit/actors/agent/test_agent_machine.py",
)
_RECYCLING = ("tests/unit/core/agent/test_rolling.py", "tests/unit/core/member/test_limits_of_time.py", *_MEMBERS)
_ADOPTION = (
    "tests/unit/core/agent/test_adoption.py",
    "tests/unit/core/agent/test_found_by_models.py",
    "tests/unit/actors/agent/test_agent_machine.py",
)
_SHARED_PORTS = ("tests/unit/adapters/connections/test_shared_ports.py",)
_STATE = ("tests/unit/adapters/records/test_state_file.py", "tests/unit/actors/agent/test_agent_machine.py")

FAULTS_OF_MEMBERS = (
    Fault(
        name="an error counts although the program went on after it",
        file="core/member/last_error.py",
        old="return line.severity_kind is _LineKind.ORDINARY or count > _MAX_HINT_LINES_AFTER_ERROR_LINE",
        new="return count > _MAX_HINT_LINES_AFTER_ERROR_LINE",
        tests=("tests/unit/core/member/test_last_error.py",),
    ),
    Fault(
        name="an error counts however old it is",
        file="actors/agent/member_outputs.py",
        old="if ending.reason.startswith(_EXTERNAL_KILL_REASONS) or self._has_no_new_output or is_old:",
        new="if ending.reason.startswith(_EXTERNAL_KILL_REASONS) or self._has_no_new_output:",
        tests=("tests/unit/actors/agent/test_member_outputs.py",),
    ),
    Fault(
        name="a restart by hand forgets no failures",
        file="core/member/lifecycle.py",
        old="    if fact.is_by_operator:\n        member = _reset_failure_history(member)\n",
        new="",
        tests=("tests/unit/core/agent/test_failure_marks.py",),
    ),
    Fault(
        name="a kill by hand is one for memory if another process was killed for that",
        file="adapters/members/memory_kills.py",
        old="elif logged is not None or ending.reason == UNKNOWN_EXIT_REASON:",
        new="elif ending.reason == UNKNOWN_EXIT_REASON:",
        tests=("tests/unit/adapters/members/test_memory_kills.py",),
    ),
    Fault(
        name="fence: the end of an older process counts",
        file="core/member/lifecycle.py",
        old="if fact.incarnation != member.incarnation or member.process is None:",
        new="if member.process is None:",
        tests=_MEMBERS,
    ),
    Fault(
        name="fence: the health of an older process counts",
        file="core/member/lifecycle.py",
        old="    if fact.incarnation != member.incarnation:\n        return member, ()\n    if member.state not in",
        new="    if member.state not in",
        tests=_MEMBERS,
    ),
    Fault(
        name="fence: an older process's idleness counts",
        file="core/member/lifecycle.py",
        old="    if fact.incarnation != member.incarnation:\n        return member, ()\n    must_wait",
        new="    must_wait",
        tests=_RECYCLING,
    ),
    Fault(
        name="a member that ends is not deregistered",
        file="core/member/lifecycle.py",
        old=(
            "return (*_build_deregister_effects(member), StopProbe(member_id=member.member_id, incarnat"
            "ion=member.incarnation))"
        ),
        new="return StopProbe(member_id=member.member_id, incarnation=member.incarnation)",
        tests=_MEMBERS,
    ),
    Fault(
        name="an unreachable member stays registered",
        file="core/member/lifecycle.py",
        old=(
            "return _enter_state(member, MemberState.DEGRADED, member.check, now, now + timeout_s), _bu"
            "ild_deregister_effects(\n"
            "        member\n"
            "    )"
        ),
        new="return _enter_state(member, MemberState.DEGRADED, member.check, now, now + timeout_s), ()",
        tests=_MEMBERS,
    ),
    Fault(
        name="registered before it serves",
        file="core/member/lifecycle.py",
        old="return running, (StartProbe(member_id=member.member_id, incarnation=member.incarnation),)",
        new=(
            "return running, (\n"
            "        *_build_register_effects(running),\n"
            "        StartProbe(member_id=member.member_id, incarnation=member.incarnation),\n"
            "    )"
        ),
        tests=_MEMBERS,
    ),
    Fault(
        name="no deadline for a start",
        file="core/member/lifecycle.py",
        old="MemberState.STARTING, member.reason, now, now + rules.startup_deadline_s)",
        new="MemberState.STARTING, member.reason, now, None)",
        tests=_MEMBERS,
    ),
    Fault(
        name="no deadline for a back-off",
        file="core/member/lifecycle.py",
        old="MemberState.BACKING_OFF, waiting, now, now + delay_s)",
        new="MemberState.BACKING_OFF, waiting, now, None)",
        tests=_MEMBERS,
    ),
    Fault(
        name="never killed after the deadline",
        file="core/member/lifecycle.py",
        old="return _kill_process(late, now)",
        new="return late, ()",
        tests=_MEMBERS,
    ),
    Fault(
        name="killed only once",
        file="core/member/lifecycle.py",
        old="killed = replace(member, state=MemberState.STOPPING, state_deadline=now + KILL_RETRY_DELAY_S)",
        new="killed = replace(member, state=MemberState.STOPPING, state_deadline=None)",
        tests=_MEMBERS,
    ),
    Fault(
        name="a foreign process gets a signal",
        file="core/member/lifecycle.py",
        old="if not member.has_foreign_process:",
        new="if not member.has_foreign_process or member.process is not None:",
        tests=_MEMBERS,
    ),
    Fault(
        name="a stopped member is restarted when its process ends",
        file="core/member/lifecycle.py",
        old="if not member.should_run:",
        new="if not member.should_run and is_normal:",
        tests=_MEMBERS,
    ),
    Fault(
        name="transient is restarted after a normal end",
        file="core/member/lifecycle.py",
        old="if rules.restart is RestartType.TEMPORARY or (rules.restart is RestartType.TRANSIENT and is_normal):",
        new=(
            "if rules.restart is RestartType.TEMPORARY or (rules.restart is RestartType.TRANSIENT and not is_normal):"
        ),
        tests=_MEMBERS,
    ),
    Fault(
        name="one failed start too many",
        file="core/member/lifecycle.py",
        old="if failed_starts >= max(1, rules.startup_retries):",
        new="if failed_starts > max(1, rules.startup_retries):",
        tests=_MEMBERS,
    ),
    Fault(
        name="failures are never forgiven",
        file="core/member/lifecycle.py",
        old="return _reset_failure_counts(member) if member.consecutive_failures and is_stable else member",
        new="return member",
        tests=_RECYCLING,
    ),
    Fault(
        name="adoption: found processes do not replace dead ones",
        file="core/agent/adoption.py",
        old="        if member is None or name not in living:",
        new="        if member is None:",
        tests=_ADOPTION,
    ),
    Fault(
        name="a successor takes dead processes for live ones",
        file="core/member/lifecycle.py",
        old="if member.process is not None and not is_alive:",
        new="if member.process is not None and not is_alive and member.state is MemberState.STARTING:",
        tests=_MEMBERS,
    ),
    Fault(
        name="an ended process is not deregistered",
        file="core/member/lifecycle.py",
        old="    effects = _build_out_of_service_effects(member)\n    if not member.should_run:",
        new="    effects = ()\n    if not member.should_run:",
        tests=_MEMBERS,
    ),
    Fault(
        name="a degraded member gets no second deadline",
        file="core/member/lifecycle.py",
        old="again = replace(member, is_health_recheck_pending=True, state_deadline=now + rules.probe_interval_s)",
        new="again = replace(member, is_health_recheck_pending=True, state_deadline=None)",
        tests=_MEMBERS,
    ),
    Fault(
        name="back-off is reset by serving at all",
        file="core/member/lifecycle.py",
        old="healthy = replace(member, failed_starts=failed_starts, failed_checks=0,",
        new="healthy = replace(member, failed_starts=failed_starts, failed_checks=0, consecutive_failures=0,",
        tests=_MEMBERS,
    ),
    Fault(
        name="processes that a stopped member left behind go on",
        file="core/member/lifecycle.py",
        old="    if not member.incarnation:\n        return ()",
        new="    if member.incarnation:\n        return ()",
        tests=(
            "tests/unit/core/member/test_lifecycle.py",
            "tests/unit/actors/agent/test_children_of_members.py",
            "tests/scenarios",
        ),
    ),
    Fault(
        name="kill before deregistering",
        file="core/member/lifecycle.py",
        old="    return stopping, (*effects, *caused)",
        new="    return stopping, (*caused, *effects)",
        tests=_MEMBERS,
    ),
    Fault(
        name="adoption: duplicates go on",
        file="core/agent/adoption.py",
        old="        duplicates += [each for each in candidates if each.process != kept]",
        new="        pass",
        tests=_ADOPTION,
    ),
    Fault(
        name="adoption: the oldest process is taken",
        file="core/agent/adoption.py",
        old="            newest = candidates[-1]",
        new="            newest = candidates[0]",
        tests=_ADOPTION,
    ),
    Fault(
        name="adoption: a found incarnation is not counted",
        file="core/agent/adoption.py",
        old="incarnation=max(found_process.incarnation, member.incarnation if member else 0),",
        new="incarnation=member.incarnation if member else 1,",
        tests=_ADOPTION,
    ),
    Fault(
        name="a successor does not repeat the signal to a stopping member",
        file="core/member/lifecycle.py",
        old="return (*_build_out_of_service_effects(member), end)",
        new="return _build_out_of_service_effects(member)",
        tests=_MEMBERS,
    ),
    Fault(
        name="a successor does not check health",
        file="core/member/lifecycle.py",
        old="return (*probe, *_build_register_effects(member))",
        new="return _build_register_effects(member)",
        tests=_MEMBERS,
    ),
    Fault(
        name="a stopped member does not stay stopped",
        file="core/member/lifecycle.py",
        old="        should_run=False,\n",
        new="",
        tests=_MEMBERS,
    ),
    Fault(
        name="a stop during the start is forgotten",
        file="core/member/lifecycle.py",
        old=(
            "return (\n"
            "            _kill_process(running, now)\n"
            "            if member.should_kill_without_stop_signal\n"
            "            else _send_stop_signal(running, now, rules)\n"
            "        )"
        ),
        new="return running, ()",
        tests=_MEMBERS,
    ),
    Fault(
        name="deadline is due one instant late",
        file="core/member/lifecycle.py",
        old="if member.state_deadline is None or now < member.state_deadline:",
        new="if member.state_deadline is None or now <= member.state_deadline:",
        tests=_MEMBERS,
    ),
    Fault(
        name="launch: a field that is not set changes the fingerprint",
        file="core/agent/launch.py",
        old="            if each.compare and value != each.default:",
        new="            if each.compare:",
        tests=("tests/unit/core/agent/test_launch.py",),
    ),
    Fault(
        name="launch: the fencing token does not reach the process",
        file="adapters/members/launching.py",
        old="        **({} if spec.token is None else {FENCING_TOKEN_VARIABLE: str(spec.token)}),\n",
        new="",
        tests=("tests/unit/adapters/members/test_processes.py",),
    ),
    Fault(
        name="state file: restarts are not written",
        file="adapters/records/state_file.py",
        old='"restarts": list(group.restart_times),',
        new='"restarts": [],',
        tests=_STATE,
    ),
    Fault(
        name="state file: start times are not read",
        file="adapters/records/state_file.py",
        old='ProcessId(**document["process"])',
        new='ProcessId(pid=document["process"]["pid"], start_ticks=1)',
        tests=_STATE,
    ),
    Fault(
        name="state file: held members are not read",
        file="adapters/records/state_file.py",
        old='held_members=frozenset(str(name) for name in document["held"]),',
        new="held_members=frozenset(),",
        tests=_STATE,
    ),
    Fault(
        name="shared port: the first process that answers counts",
        file="adapters/connections/process_relay.py",
        old="if inode is not None and await self._find_open_sockets([inode]):",
        new="if inode is not None:",
        tests=_SHARED_PORTS,
    ),
    Fault(
        name="shared port: only the first process of a server counts, and not its workers",
        file="adapters/machine/open_sockets.py",
        old="        yield from found\n",
        new="",
        tests=_SHARED_PORTS,
    ),
    Fault(
        name="shared port: the process beside gets connections before the right one listens",
        file="adapters/health/grpc_health.py",
        old="            self._explain_unreachable_callback = relay.explain_unreachable\n",
        new="",
        tests=_SHARED_PORTS,
    ),
    Fault(
        name="shared port: the health check of one process is that of any",
        file="actors/agent/prober.py",
        old="if plan.use_tls else None,\n        process=request.process,\n",
        new="if plan.use_tls else None,\n",
        tests=("tests/unit/actors/agent/test_prober.py",),
    ),
    Fault(
        name="a port can be shared although its server forbids it",
        file="util/ports.py",
        old="if error.errno not in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT}:",
        new="if error.errno not in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT, errno.EADDRINUSE}:",
        tests=("tests/unit/util/test_ports.py",),
    ),
)
