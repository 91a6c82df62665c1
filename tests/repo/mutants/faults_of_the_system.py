"""Faults around the actors, and in the shells of some: the guardian, signals, doors, what the launcher is told."""

from __future__ import annotations

from repo.mutants.planting import Fault

_GUARDIAN = ("tests/unit/daemon/launcher/test_launcher_loop.py",)
_OPERATORS = ("tests/unit/daemon/root/test_operators.py", "tests/scenarios")

FAULTS_OF_THE_SYSTEM = (
    Fault(
        name="guardian: a cluster that gave up has stopped in order",
        file="daemon/launcher/stop_state.py",
        old="self.has_failed = self.has_failed or message.has_failed",
        new="self.has_failed = self.has_failed",
        tests=_GUARDIAN,
    ),
    Fault(
        name="guardian: the second Ctrl+C is as patient as the first",
        file="daemon/launcher/stop_state.py",
        old="StopActor(force=is_repeated)",
        new="StopActor()",
        tests=_GUARDIAN,
    ),
    Fault(
        name="guardian: after a lost tree the configuration of the start holds again",
        file="daemon/launcher/tree_run.py",
        old="            spec=drop_files(deploys.spec),\n",
        new='            spec=self.__dict__.setdefault("first", drop_files(deploys.spec)),\n',
        tests=_GUARDIAN,
    ),
    Fault(
        name="guardian: a new tree does not learn of an agent that was being removed",
        file="daemon/launcher/tree_run.py",
        old="            removed_agents_to_stop=deploys.removed_agents,\n",
        new="",
        tests=_GUARDIAN,
    ),
    Fault(
        name="guardian: a configuration that the root refuses holds for the next tree",
        file="daemon/launcher/deploys.py",
        old="# The root reports the consequences, also a refusal.",
        new="self._set_spec(spec)",
        tests=_GUARDIAN,
    ),
    Fault(
        name="guardian: members talk to the service manager, too",
        file="daemon/launcher/host_setup.py",
        old="            self.member_environ.pop(name, None)\n            # Actors",
        new="            # Actors",
        tests=_GUARDIAN,
    ),
    Fault(
        name="signals: nohup does not help",
        file="daemon/launcher/signals.py",
        old="            if signal.getsignal(number) is not signal.SIG_IGN:\n",
        new="            if signal.getsignal(number) is not None:\n",
        tests=("tests/unit/daemon/launcher/test_signals.py",),
    ),
    Fault(
        name="ports: a taken port of the balancer is found too late",
        file="daemon/launcher/listening_ports.py",
        old="if not _wait_until_port_is_free(host, port, timeout_s):",
        new="if timeout_s and not _wait_until_port_is_free(host, port, timeout_s):",
        tests=("tests/unit/daemon/launcher/test_listening_ports.py",),
    ),
    Fault(
        name="running: of several clusters the first one is meant",
        file="transport/running_clusters.py",
        old="meant = select_default_cluster_candidates([directory.name for directory in running])",
        new="meant = select_default_cluster_candidates([directory.name for directory in running])[:1]",
        tests=("tests/unit/transport/test_finding_clusters.py",),
    ),
    Fault(
        name="cookie: one that others can read will do",
        file="util/secret_file.py",
        old="refused_flaws=~SecretFileFlaw.NO_OWNER_READ, allowed_flaws=SecretFileFlaw.NO_OWNER_READ",
        new="refused_flaws=SecretFileFlaw.PUBLIC_WRITE, allowed_flaws=SecretFileFlaw.NO_OWNER_READ",
        tests=("tests/unit/transport/test_cookie.py",),
    ),
    Fault(
        name="runtime files: a cluster whose files could not be written stays hidden",
        file="daemon/launcher/runtime_files.py",
        old="            self.has_write_failed = True\n",
        new="",
        tests=("tests/unit/transport/test_finding_clusters.py",),
    ),
    Fault(
        name="service manager: started before the balancer listens",
        file="daemon/launcher/service_manager.py",
        old=(
            "if any(actor.name == BALANCER_ACTOR_NAME and actor.state == ActorState.RUNNING for actor i"
            "n change.actors):"
        ),
        new="if any(actor.name == BALANCER_ACTOR_NAME for actor in change.actors):",
        tests=("tests/unit/daemon/launcher/test_service_manager.py",),
    ),
    Fault(
        name="root: carries out a command with an unknown selector",
        file="daemon/root/operator_requests.py",
        old="                or chosen.unknown_selectors\n",
        new="",
        tests=_OPERATORS,
    ),
    Fault(
        name="root: a refused configuration takes effect",
        file="daemon/root/reconfigurer.py",
        old="            if found.refusal is not None:\n                return\n",
        new="",
        tests=_OPERATORS,
    ),
    Fault(
        name="root: a command is lost while a supervisor is replaced",
        file="daemon/root/introductions.py",
        old="for command in self._pending_commands.list_commands_to_resend(name, self._member_views_by_name):",
        new="for command in ():",
        tests=("tests/unit/daemon/root/test_actors_that_die.py", "tests/scenarios"),
    ),
    Fault(
        name="root: scaling is lost with the tree",
        file="daemon/root/reconfigurer.py",
        old="            self._tree_subscribers.launcher.send(message)\n",
        new="",
        tests=("tests/scenarios/test_commands.py",),
    ),
    Fault(
        name="root: removed members are shown for ever",
        file="daemon/root/view.py",
        old="message.members, gone)",
        new="message.members, ())",
        tests=("tests/unit/daemon/root/test_actors_that_die.py", "tests/scenarios"),
    ),
    Fault(
        name="root: supervisors are killed while their members finish requests",
        file="daemon/root/child_plans.py",
        old="        stop_s = rules.drain_s + rules.shutdown_deadline_s + margin_s\n",
        new="        stop_s = rules.shutdown_deadline_s + margin_s\n",
        tests=_OPERATORS,
    ),
    Fault(
        name="balancer: what is gone is handed out on",
        file="actors/balancer/balancer_actor.py",
        old="self._balancer.change_registrations(added=added, removed=parts[0].removed_locations)",
        new="self._balancer.change_registrations(added=added, removed=())",
        tests=("tests/unit/actors/balancer/test_balancer_actor.py",),
    ),
    Fault(
        name="balancer: takes the first part of the registry for all of it",
        file="actors/balancer/balancer_actor.py",
        old="        if change.has_more_parts:\n            return\n",
        new="",
        tests=("tests/unit/actors/balancer/test_balancer_actor.py",),
    ),
    Fault(
        name="prober: members are checked as before once the checks are configured otherwise",
        file="actors/agent/prober.py",
        old="if before.watch_request == request:",
        new="if before.watch_request.incarnation == request.incarnation:",
        tests=_OPERATORS,
    ),
    Fault(
        name="registry: a supervisor that was replaced is listened to",
        file="actors/registry/registry_actor.py",
        old="return message.registry_connection_number < newest",
        new="return message.registry_connection_number < 0",
        tests=("tests/unit/daemon/root/test_late_messages.py",),
    ),
    Fault(
        name="floating: a late grant of a dead coordinator counts",
        file="daemon/root/floating_agents.py",
        old="        if grant.number <= self._grant.number:\n",
        new="        if grant.number == self._grant.number:\n",
        tests=("tests/unit/actors/hosts/test_floating_actors.py", "tests/scenarios/test_floating.py"),
    ),
    Fault(
        name="metrics: restarts are counted for the next member",
        file="actors/metrics/families.py",
        old="(MemberName.parse(member.member).number - 1)",
        new="MemberName.parse(member.member).number",
        tests=("tests/unit/actors/metrics/test_metrics_families.py",),
    ),
    Fault(
        name="agent: its own timeout of checks is ignored",
        file="core/agent/rules.py",
        old="default_timeout_s if probe.timeout_s is None else probe.timeout_s,",
        new="default_timeout_s,",
        tests=("tests/unit/core/agent/test_rules.py", "tests/scenarios"),
    ),
)
