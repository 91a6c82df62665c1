"""Derives the faults of a chaos run from a seed, so that the run can be repeated.

The plan names targets by role and index; `ChaosCluster.find_process` looks for the process when the fault is due.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum


class FaultNotPossibleError(Exception):
    """This machine does not allow a fault, or its target is not running. The step skips it and prints the message."""


class FaultKind(StrEnum):
    """Kinds of faults, by the names that `--faults` takes."""

    KILL = "kill"
    """Sends SIGKILL to one process."""
    HANG = "hang"
    """Suspends one process with SIGSTOP and resumes it later."""
    TERMINATE = "terminate"
    """Sends SIGTERM to one process. The launcher then stops the whole cluster, and the run launches it again."""
    FULL_DISK = "full-disk"
    """Fills the disk with the state and logs, and kills a process whose replacement needs space there."""
    NO_DESCRIPTORS = "no-descriptors"
    """Keeps a process from opening further files or connections."""
    STOLEN_PORT = "stolen-port"
    """Kills a member and occupies its port before the restart."""
    CONFIG = "config"
    """Replaces the configuration file, by a valid, invalid or half-written one, while the launcher reads it."""
    CLOCK = "clock"
    """Shifts the cluster's wall clock forward or back, and kills a member."""
    NO_DIRECTORY = "no-folder"
    """Removes the runtime directory."""
    GARBAGE = "garbage"
    """Sends random bytes, huge lengths and broken protocol data to every port."""
    SLOW_PEERS = "slow-peers"
    """Opens connections to every port and sends nothing, or one byte a second."""


class FaultTargetRole(StrEnum):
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
    fault: FaultKind
    target_role: FaultTargetRole | None = None
    """None if the fault does not concern a single process."""
    target_or_variant_index: int = 0
    """A random number that picks the target among the processes with `target_role`, modulo their count.

    The `config` fault has no target process, and uses the number to pick a `ConfigVariant`.
    """
    duration_s: float = 0.0
    seed: int = 0
    """The seed for random choices while the fault lasts, such as the bytes that it sends."""

    def __str__(self) -> str:
        match self.fault:
            case FaultKind.CONFIG:
                target = f": {self.config_variant}"
            case _:
                target = f" {self.target_role} {self.target_or_variant_index}" if self.target_role else ""
        return f"{self.fault}{target}"

    @property
    def config_variant(self) -> ConfigVariant:
        return tuple(ConfigVariant)[self.target_or_variant_index % len(ConfigVariant)]


@dataclass(frozen=True, slots=True, kw_only=True)
class ChaosStep:
    """Simultaneous faults from which the cluster must recover."""

    number: int
    """The first step has the number 1."""
    delay_s: float
    planned_faults: tuple[PlannedFault, ...]


ALL_FAULTS = tuple(FaultKind)

_WEIGHTS = {FaultKind.KILL: 4, FaultKind.HANG: 2, FaultKind.TERMINATE: 2}
"""The other kinds have the weight 1. They are chosen less often because they take longer."""
_ROLES = {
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
_DURATIONS_S = {FaultKind.KILL: (0.0, 0.0), FaultKind.TERMINATE: (0.0, 0.0), FaultKind.HANG: (0.5, 8.0)}
_DEFAULT_DURATION_S = (1.0, 4.0)
_ONCE_PER_STEP = frozenset(
    {
        FaultKind.FULL_DISK,
        FaultKind.CONFIG,
        FaultKind.CLOCK,
        FaultKind.NO_DIRECTORY,
        FaultKind.GARBAGE,
        FaultKind.SLOW_PEERS,
    }
)
_FAULT_COUNTS = ((1, 7), (2, 2), (3, 1))
"""The possible numbers of faults in one step, each with its weight for the random choice."""
_INDEX_LIMIT = 1000


def plan_chaos_step(seed: int, number: int, faults: Sequence[FaultKind] = ALL_FAULTS) -> ChaosStep:
    rng = random.Random(f"{seed}/{number}")  # noqa: S311 - to be repeated
    counts, weights = zip(*_FAULT_COUNTS, strict=True)
    count = rng.choices(counts, weights)[0]
    delay_s = round(rng.choice((0.0, rng.uniform(0.0, 1.0))), 2)
    return ChaosStep(
        number=number,
        delay_s=delay_s,
        planned_faults=_drop_repeats(_choose_fault(rng, faults) for _ in range(count)),
    )


def plan_steps(seed: int, faults: Sequence[FaultKind] = ALL_FAULTS, *, first: int = 1) -> Iterator[ChaosStep]:
    """Yield steps without end, from the number `first` on."""
    number = first
    while True:
        yield plan_chaos_step(seed, number, faults)
        number += 1


def _choose_fault(rng: random.Random, faults: Sequence[FaultKind]) -> PlannedFault:
    fault = rng.choices(faults, [_WEIGHTS.get(each, 1) for each in faults])[0]
    lowest, highest = _DURATIONS_S.get(fault, _DEFAULT_DURATION_S)
    return PlannedFault(
        fault=fault,
        target_role=rng.choice(_ROLES[fault]) if fault in _ROLES else None,
        target_or_variant_index=rng.randrange(_INDEX_LIMIT),
        duration_s=round(rng.uniform(lowest, highest), 2),
        seed=rng.randrange(2**32),
    )


def _drop_repeats(actions: Iterator[PlannedFault]) -> tuple[PlannedFault, ...]:
    """Some kinds cannot be injected twice at once: the cluster has only one disk to fill, for example."""
    chosen: dict[object, PlannedFault] = {}
    for number, action in enumerate(actions):
        is_single = action.fault in _ONCE_PER_STEP
        chosen.setdefault(action.fault if is_single else number, action)
    return tuple(chosen.values())
