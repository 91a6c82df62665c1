"""Checks that a change plan is still the one that an operator has confirmed, by comparing digests.

A plan's digest has two hashes, joined by a hyphen. The first covers only the new configuration; the second covers the
old one and the actions. The digests of several hosts are joined with dots, in the order in which the hosts change.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256

from quaestor_actors.core.changes.plan import ChangePlan


def compute_plan_digest(plan: ChangePlan) -> str:
    """A plan from a host with an older quaestor has no digest, so one is computed from its actions."""
    return plan.digest or f"actions-{sha256(repr(plan.actions).encode()).hexdigest()[:12]}"


def join_plan_digests_of_hosts(plans: Iterable[ChangePlan]) -> str:
    return ".".join(map(compute_plan_digest, plans))


def split_plan_digest_by_host(digest: str) -> list[str]:
    return digest.split(".")


def is_same_configuration(plan: ChangePlan, other: ChangePlan) -> bool:
    """Return whether two plans have digests that show the same new files, secrets and release."""
    return bool(plan.digest) and plan.digest.partition("-")[0] == other.digest.partition("-")[0]


def explain_digest_mismatch(plan: ChangePlan, confirmed_digest: str) -> str:
    """Return why a plan does not match the digest that an operator has confirmed, or "" if it does.

    A plan without actions matches if it is for the same configuration: the cluster has then already begun the confirmed
    change.
    """
    current = compute_plan_digest(plan)
    if current.partition("-")[0] != confirmed_digest.partition("-")[0]:
        return "it was made for other files, other secrets or another release"
    if plan.actions and current != confirmed_digest:
        return "the configuration in force or the members have changed since it was made"
    return ""
