"""Faults in the wait for balancers before an old process stops, and in the comparison of calls."""

from __future__ import annotations

from repo.mutants.planting import Fault

_TREE = ("tests/unit/actors/agent/test_offers.py", "tests/scenarios/test_offers.py")
_CALLS = ("tests/unit/core/agent/test_failing_calls.py", "tests/scenarios/test_bad_releases.py")

FAULTS_OF_OFFERS = (
    Fault(
        name="offers: a successor takes over without an answer",
        file="core/agent/group.py",
        old="case SuccessorOutcome.TAKES_OVER if self._needs_balancer_confirmation(name):",
        new="case SuccessorOutcome.TAKES_OVER if False:",
        tests=_TREE,
    ),
    Fault(
        name="offers: the next member stops without an answer",
        file="core/agent/rolling.py",
        old="slots -= len(unfinished | recent_members)",
        new="slots -= len(recent_members)",
        tests=_TREE,
    ),
    Fault(
        name="offers: the members of a removed agent do not count",
        file="daemon/root/offer_inquiries.py",
        old=(
            "questions = tuple(\n"
            "            replace(each, replaced=each.replaced + leaving[each.service]) for each in want"
            "ed.offer_queries\n"
            "        )"
        ),
        new="questions = tuple(replace(each, replaced=each.replaced) for each in wanted.offer_queries)",
        tests=_TREE,
    ),
    Fault(
        name="offers: only the first frontend is asked",
        file="daemon/root/offer_inquiries.py",
        old="spec, names = self._child_actor_planner.spec, self._child_actor_planner.balancers",
        new="spec, names = self._child_actor_planner.spec, self._child_actor_planner.balancers[:1]",
        tests=_TREE,
    ),
    Fault(
        name="offers: the next supervisor forgets what is unconfirmed",
        file="adapters/records/state_file.py",
        old='"unconfirmed": sorted(group.pending_balancer_offers.members_not_yet_offered),',
        new='"unconfirmed": [],',
        tests=_TREE,
    ),
    Fault(
        name="offers: a shared port is registered anew",
        file="actors/agent/registrations.py",
        old=(
            "name: tuple(\n"
            "                replace(each, incarnation=known.get(each.location, each.incarnation)) for "
            "each in member_registrations\n"
            "            )"
        ),
        new="name: tuple(replace(each, incarnation=each.incarnation) for each in member_registrations)",
        tests=_TREE,
    ),
    Fault(
        name="offers: a port that is handed over is withheld",
        file="adapters/balancing/balancer.py",
        old="MAX_RECONNECTS_TO_FIND_SUCCESSOR = 3",
        new="MAX_RECONNECTS_TO_FIND_SUCCESSOR = 0",
        tests=("tests/unit/adapters/balancing/test_objections.py",),
    ),
    Fault(
        name="failing calls: a doubt holds up no member",
        file="core/agent/trial.py",
        old="if trial.seems_to_raise_error_rate:",
        new="if False:",
        tests=_CALLS,
    ),
    Fault(
        name="failing calls: a doubt holds up no commit",
        file="core/agent/trial.py",
        old="if trial.switch_time_by_unproven_member or trial.seems_to_raise_error_rate:",
        new="if trial.switch_time_by_unproven_member:",
        tests=_CALLS,
    ),
    Fault(
        name="failing calls: a doubt holds up no successor",
        file="core/agent/successors.py",
        old=(
            "may_take_over = not is_on_trial or (\n"
            "        change.is_proven and change.stage is TrialStage.REPLACE and not change.seems_to_ra"
            "ise_error_rate\n"
            "    )"
        ),
        new="may_take_over = not is_on_trial or (change.is_proven and change.stage is TrialStage.REPLACE)",
        tests=_CALLS,
    ),
    Fault(
        name="failing calls: a moment of errors fails the change",
        file="core/agent/failing_calls.py",
        old="if not keeps_failing:",
        new="if False:",
        tests=_CALLS,
    ),
    Fault(
        name="failing calls: the old version's latest calls do not count",
        file="core/agent/failing_calls.py",
        old="if not _has_higher_error_rate(own, old.recent_call_counts, old.tolerated_error_rate_difference):",
        new="if False:",
        tests=_CALLS,
    ),
    Fault(
        name="failing calls: ejected old members look healthy",
        file="core/agent/failing_calls.py",
        old="members and len(ejections) == len(members)",
        new="False",
        tests=_CALLS[:1],
    ),
    Fault(
        name="failing calls: the next supervisor forgets the old version",
        file="adapters/records/state_file.py",
        old=(
            '"former_calls": {\n'
            "            service: list(calls)\n"
            "            for service, calls in group.error_rate_monitor.call_counts_of_stopped_old_vers"
            "ion.items()\n"
            "        },"
        ),
        new='"former_calls": {service: list(calls) for service, calls in ()},',
        tests=_CALLS,
    ),
)
