"""Says whether a member's process has died of a call, or by a fault of its own. Its supervisor acts on that."""

from __future__ import annotations

from collections.abc import Iterable

from quaestor_actors.core.balancing.calls import Death, Slot
from quaestor_actors.core.balancing.harm import Harm
from quaestor_actors.core.balancing.restraint import is_harmful
from quaestor_actors.core.pool_question import Blame

RETRY_WAIT_S = 3.0
"""For so long, a trial waits for the retry that shows what the same input does to another process."""


def judge_death(harm: Harm, death: Death, *, is_on_trial: bool, now: float) -> Blame:
    if not harm.memory_s:
        return Blame.MEMBER
    if any(_has_ended_another_release(harm, each, death) for each in death.suspects):
        death.is_explained = True
        return Blame.INPUT
    if is_on_trial and (blame := _judge_new_release(harm, death, now)) is not None:
        return blame
    if not is_on_trial and any(_works(each, death) and _is_known(harm, each, now) for each in death.suspects):
        return Blame.INPUT
    return Blame.CALL if death.had_worked else Blame.MEMBER


def _has_ended_another_release(harm: Harm, slot: Slot, death: Death) -> bool:
    """Return whether a suspect's input has, or its caller has done so twice while this release answers such calls."""

    def count(slots: Iterable[Slot]) -> int:
        return len({each.death for each in slots if each.death and each.death.release != death.release})

    by_input, by_caller = harm.by_input.get(slot.call.input, ()), harm.by_caller.get(slot.call.caller, ())
    return count(by_input) > 0 or (count(by_caller) > 1 and _works(slot, death))


def _judge_new_release(harm: Harm, death: Death, now: float) -> Blame | None:
    """One new input may be bad luck for a release that answers the others. A second one is not."""
    inputs = {each.call.input for each in death.suspects}
    if not inputs or any(each in harm.answered_earlier for each in inputs):
        return None
    own = (each for each in harm.deaths if each.release == death.release)
    others = [each for each in own if each is not death and not each.is_explained]
    if not all(any(one.call.input and one.call.input in inputs for one in each.suspects) for each in others):
        return None
    if not others and now < death.at + RETRY_WAIT_S:
        return Blame.OPEN
    return Blame.INPUT if any(_works(each, death) for each in death.suspects) else None


def _is_known(harm: Harm, slot: Slot, now: float) -> bool:
    """Return whether a suspect's input has ended another process, too, or its caller does that again and again."""
    return len(harm.list_fatal(slot.call)) > 1 or is_harmful(harm, slot.call.caller, now)


def _works(slot: Slot, death: Death) -> bool:
    """Return whether the release of a dead process has answered calls like a suspect."""
    return death.release in slot.call.telling_kind.releases
