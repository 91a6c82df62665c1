"""Derives the faults of a chaos run from a seed, so that the run can be repeated.

The plan names targets by role and index; `ChaosCluster.find_process` looks for the process when the fault is due.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum


class FaultNotPossibleError(Exception):
    """The error for a fault that this machine does not allow, or whose target is not running.

    The step skips the fault and prints the message.
    """


class FaultKind(StrEnum):
    """Kinds of faults, by the names that `--faults` takes."""

    KILL = "kill"
    """The fault that sends SIGKILL to one process."""
    HANG = "hang"
    """The fault that suspends one process with SIGSTOP and resumes it later."""
    TERMINATE = "terminate"
    """The fault that sends SIGTERM to one process.

    If that process is the launcher, it stops the whole cluster, and the chaos run then launches the cluster again.
    """
    FULL_DISK = "full-disk"
    """The fault that fills the disk with the cluster's state and logs, and then kills a process.

    The replacement of that process needs space on the full disk.
    """
    NO_DESCRIPTORS = "no-descriptors"
    """The fault that keeps a process from opening further files or connections."""
    STOLEN_PORT = "stolen-port"
    """The fault that kills a member and occupies its port before the restart."""
    CONFIG = "config"
    """The fault that replaces the configuration file while the launcher reads it.

    The replacement is valid, invalid or half-written.
    """
    CLOCK = "clock"
    """The fault that shifts the cluster's wall clock forward or back, and kills a member."""
    NO_DIRECTORY = "no-folder"
    """The fault that removes the runtime directory."""
    GARBAGE = "garbage"
    """The fault that sends random bytes, huge lengths and broken protocol data to every port."""
    SLOW_PEERS = "slow-peers"
    """The fault that opens connections to every port and sends nothing, or one byte a second."""


class FaultTargetRole(StrEnum):
    """The roles of the cluster's processes, by which a fault selects its target."""

    MEMBER = "member"
    ETCD = "etcd"
    LAUNCHER = "launcher"
    ACTOR_SYSTEM = "actor system"
    ROOT = "root"
    REGISTRY = "registry"
    BALANCER = "balancer"
    AGENT = "agent"
    PROBER = "prober"


class ConfigVariant(StrEnum):
    """The kinds of configuration that the `config` fault writes; the values are shown to the user."""

    VALID = "another one that is valid"
    INVALID = "an invalid one"
    HALF = "half of one"


@dataclass(frozen=True, slots=True, kw_only=True)
class PlannedFault:
    """One fault that a chaos run will inject, with its target and duration."""

    fault: FaultKind
    target_role: FaultTargetRole | None = None
    """The role of the target process; None if the fault does not concern a single process."""
    target_or_variant_index: int = 0
    """A random number that picks the target among the processes with `target_role`, modulo their count.

    The `config` fault has no target process, and uses the number to pick a `ConfigVariant`.
    """
    duration_s: float = 0.0
    """The seconds after which the fault is undone."""
    seed: int = 0
    """The seed for random choices while the fault lasts, such as the bytes that it sends."""

    def __str__(self) -> str:
        """Return a short description of the fault, such as `kill member 3`."""
        match self.fault:
            case FaultKind.CONFIG:
                target = f": {self.config_variant}"
            case _:
                target = f" {self.target_role} {self.target_or_variant_index}" if self.target_role else ""
        return f"{self.fault}{target}"

    @property
    def config_variant(self) -> ConfigVariant:
        """The kind of configuration that a `config` fault writes."""
        return tuple(ConfigVariant)[self.target_or_variant_index % len(ConfigVariant)]


@dataclass(frozen=True, slots=True, kw_only=True)
class ChaosStep:
    """One step of a chaos run: a set of simultaneous faults from which the cluster must recover."""

    number: int
    """The number of the step, starting at 1."""
    delay_s: float
    """The seconds to wait before the faults are injected."""
    planned_faults: tuple[PlannedFault, ...]


ALL_FAULTS = tuple(FaultKind)

_CHOICE_WEIGHT_BY_FAULT_KIND = {FaultKind.KILL: 4, FaultKind.HANG: 2, FaultKind.TERMINATE: 2}
"""The relative probability with which each kind of fault is chosen.

Kinds that are not listed have the weight 1. They are chosen less often because they take longer to run.
"""
_ROLES_BY_FAULT = {
    FaultKind.KILL: tuple(FaultTargetRole),
    FaultKind.HANG: tuple(FaultTargetRole),
    FaultKind.TERMINATE: tuple(FaultTargetRole),
    # Not the launcher, by which the run controls the cluster, and not the members, which are the user's programs.
    FaultKind.NO_DESCRIPTORS: (
        FaultTargetRole.ROOT,
        FaultTargetRole.REGISTRY,
        FaultTargetRole.BALANCER,
        FaultTargetRole.AGENT,
        FaultTargetRole.PROBER,
        FaultTargetRole.ACTOR_SYSTEM,
    ),
    FaultKind.STOLEN_PORT: (FaultTargetRole.MEMBER,),
    FaultKind.FULL_DISK: (
        FaultTargetRole.MEMBER,
        FaultTargetRole.AGENT,
        FaultTargetRole.REGISTRY,
        FaultTargetRole.ROOT,
    ),
    FaultKind.CLOCK: (FaultTargetRole.MEMBER,),
}
_DURATION_RANGES_S = {FaultKind.KILL: (0.0, 0.0), FaultKind.TERMINATE: (0.0, 0.0), FaultKind.HANG: (0.5, 8.0)}
_DEFAULT_DURATION_RANGE_S = (1.0, 4.0)
_FAULT_KINDS_ALLOWED_ONCE_PER_STEP = frozenset(
    {
        FaultKind.FULL_DISK,
        FaultKind.CONFIG,
        FaultKind.CLOCK,
        FaultKind.NO_DIRECTORY,
        FaultKind.GARBAGE,
        FaultKind.SLOW_PEERS,
    }
)
_FAULTS_PER_STEP_CHOICE_WEIGHTS = ((1, 7), (2, 2), (3, 1))
"""The possible numbers of faults in one step, each with its weight for the random choice."""
_RANDOM_TARGET_INDEX_UPPER_BOUND = 1000


def plan_chaos_step(seed: int, number: int, faults: Sequence[FaultKind] = ALL_FAULTS) -> ChaosStep:
    """Return the faults for one step of a chaos run, determined only by the arguments."""
    rng = random.Random(f"{seed}/{number}")  # noqa: S311 - to be repeated
    counts, weights = zip(*_FAULTS_PER_STEP_CHOICE_WEIGHTS, strict=True)
    count = rng.choices(counts, weights)[0]
    delay_s = round(rng.choice((0.0, rng.uniform(0.0, 1.0))), 2)
    return ChaosStep(
        number=number,
        delay_s=delay_s,
        planned_faults=_drop_repeated_once_per_step_faults(_choose_fault(rng, faults) for _ in range(count)),
    )


def generate_chaos_steps(seed: int, faults: Sequence[FaultKind] = ALL_FAULTS, *, first: int = 1) -> Iterator[ChaosStep]:
    """Yield the steps of the chaos run with the given seed, without end, starting at step number `first`."""
    number = first
    while True:
        yield plan_chaos_step(seed, number, faults)
        number += 1


def _choose_fault(rng: random.Random, faults: Sequence[FaultKind]) -> PlannedFault:
    fault = rng.choices(faults, [_CHOICE_WEIGHT_BY_FAULT_KIND.get(each, 1) for each in faults])[0]
    lowest, highest = _DURATION_RANGES_S.get(fault, _DEFAULT_DURATION_RANGE_S)
    return PlannedFault(
        fault=fault,
        target_role=rng.choice(_ROLES_BY_FAULT[fault]) if fault in _ROLES_BY_FAULT else None,
        target_or_variant_index=rng.randrange(_RANDOM_TARGET_INDEX_UPPER_BOUND),
        duration_s=round(rng.uniform(lowest, highest), 2),
        seed=rng.randrange(2**32),
    )


def _drop_repeated_once_per_step_faults(actions: Iterator[PlannedFault]) -> tuple[PlannedFault, ...]:
    """Return a step's faults without repeats of the kinds that cannot be injected twice at the same time.

    For example, the cluster has only one disk to fill and one configuration to replace.
    """
    chosen: dict[object, PlannedFault] = {}
    for number, action in enumerate(actions):
        is_single = action.fault in _FAULT_KINDS_ALLOWED_ONCE_PER_STEP
        chosen.setdefault(action.fault if is_single else number, action)
    return tuple(chosen.values())
