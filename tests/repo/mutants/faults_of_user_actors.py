"""Faults in user actors: their supervision, their addresses, and their configuration."""

from __future__ import annotations

from repo.mutants.planting import Fault

_TREE = ("tests/unit/core/test_restart_rules.py", "tests/unit/daemon/root/test_user_actors.py")
_FINDING = (
    "tests/unit/core/tree/test_user_actor.py",
    "tests/unit/actors/hosts/test_finding_on_hosts.py",
    "tests/unit/daemon/root/test_user_actors.py",
)
_ACTORS = ("tests/scenarios", "tests/unit/actors", "tests/unit/daemon/root")
_CONFIG = ("tests/unit/config/test_actors.py",)

FAULTS_OF_USER_ACTORS = (
    Fault(
        name="user actors: crashes count in the intensity of the tree",
        file="core/tree/child_actors.py",
        old="return _apply_restart_rule(state, child, reason, now)",
        new="return _restart_or_give_up(state, child, reason, now)",
        tests=_TREE,
    ),
    Fault(
        name="user actors: given up one restart too early",
        file="core/tree/child_actors.py",
        old="if len(recent) > rule.intensity.limit:",
        new="if len(recent) >= rule.intensity.limit:",
        tests=_TREE,
    ),
    Fault(
        name="user actors: transient counts a crash as done",
        file="core/tree/child_actors.py",
        old="if rule.restart is RestartType.TRANSIENT and child.has_finished:",
        new="if rule.restart is RestartType.TRANSIENT:",
        tests=_TREE,
    ),
    Fault(
        name="user actors: the stop waits for a given-up actor",
        file="core/tree/child_actors.py",
        old="None if child.state in FINAL_ACTOR_STATES else child.spec.stop_rank",
        new="None if child.state is ActorState.STOPPED else child.spec.stop_rank",
        tests=_TREE,
    ),
    Fault(
        name="user actors: earlier restarts count after a fresh start",
        file="core/tree/child_actors.py",
        old=(
            "fresh = replace(child, restart_times=(), consecutive_failures=0) if child.state in FINAL_A"
            "CTOR_STATES else child"
        ),
        new="fresh = child",
        tests=_TREE,
    ),
    Fault(
        name="user actors: requirements do not apply to named hosts",
        file="core/tree/user_actor_hosts.py",
        old="and not list_missing_capabilities(actor.requires, host.capabilities)",
        new="and (actor.hosts or not list_missing_capabilities(actor.requires, host.capabilities))",
        tests=_FINDING,
    ),
    Fault(
        name="user actors: requests wait for a given-up actor",
        file="core/hosts/finding.py",
        old="problem = ActorUnavailableReason.ENDED",
        new="problem = ActorUnavailableReason.AWAY",
        tests=_FINDING,
    ),
    Fault(
        name="user actors: requests wait for a lost host",
        file="core/hosts/finding.py",
        old=(
            "problem = ActorUnavailableReason.LOST if host.state is HostConnectionState.LOST else Actor"
            "UnavailableReason.AWAY"
        ),
        new="problem = ActorUnavailableReason.AWAY",
        tests=_FINDING,
    ),
    Fault(
        name="user actors: every host is asked for one that is on a certain one",
        file="actors/hosts/hosts_actor.py",
        old='return [name for name in others if request.host in {"", name}]',
        new="return others",
        tests=_FINDING,
    ),
    Fault(
        name="user actors: a known address is used for ever",
        file="actors/user_actor.py",
        old=(
            "if recipient.address is not None and now < recipient.address_expires_at and not recipient.unsent_messages:"
        ),
        new="if recipient.address is not None and not recipient.unsent_messages:",
        tests=_ACTORS,
    ),
    Fault(
        name="user actors: a crash does not refuse the request",
        file="actors/user_actor.py",
        old='self._refuse_request(self._sender, f"{self.name} crashed: {reason}")',
        new="self._sender = None",
        tests=_ACTORS,
    ),
    Fault(
        name="user actors: a message for another actor is handled",
        file="actors/user_actor.py",
        old="if envelope.to != self.name:",
        new='if envelope.to == "":',
        tests=_ACTORS,
    ),
    Fault(
        name="user actors: other settings do not replace it",
        file="core/spec.py",
        old="return self.class_name, self.folder, self.release, self.settings",
        new="return self.class_name, self.folder, self.release",
        tests=_FINDING,
    ),
    Fault(
        name="user actors: a given-up essential actor does not end the cluster",
        file="daemon/root/user_actors.py",
        old="            if phase is not known.report.phase:",
        new="            if phase is known.report.phase:",
        tests=_ACTORS,
    ),
    Fault(
        name="user actors: what the class requires is forgotten",
        file="config/actors.py",
        old="spec = replace(spec, requires=tuple(dict.fromkeys((*spec.requires, *own))))",
        new="own = ()",
        tests=_CONFIG,
    ),
    Fault(
        name="user actors: a class of the configuration's folder hides another one",
        file="adapters/members/actor_class.py",
        old="sys.path.append(directory)",
        new="sys.path.insert(0, directory)",
        tests=_CONFIG,
    ),
)
