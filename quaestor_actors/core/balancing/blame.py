"""Says whether a member's process has died of a call, or by a fault of its own. Its supervisor acts on that."""

from __future__ import annotations

from quaestor_actors.core.balancing.calls import Death, Slot
from quaestor_actors.core.balancing.harm import Harm
from quaestor_actors.core.balancing.restraint import is_harmful
from quaestor_actors.core.pool_question import Blame

RETRY_WAIT_S = 3.0
"""For so long, a trial waits for the retry that shows what the same input does to another process."""


def judge_death(harm: Harm, death: Death, *, is_on_trial: bool, now: float) -> Blame:
    if any(_is_known_harm(harm, each, death, now) for each in death.suspects):
        death.is_explained = True
        return Blame.INPUT
    if is_on_trial and death.suspects and harm.memory_s:
        # One death with a new input may be bad luck for a release that answers the others. A second one is not.
        others = (each for each in harm.deaths if each.release == death.release and each is not death)
        if all(each.is_explained for each in others):
            if now < death.at + RETRY_WAIT_S:
                return Blame.OPEN
            if any(_works(each, death) for each in death.suspects):
                return Blame.INPUT
    return Blame.CALL if death.had_worked and harm.memory_s else Blame.MEMBER


def _is_known_harm(harm: Harm, slot: Slot, death: Death, now: float) -> bool:
    """Return whether an input has ended another process, too, or its caller does that again and again."""
    slots = harm.by_input.get(slot.call.input, [])
    others = [each.death for each in slots if each.death is not None and each.death is not death]
    if any(each.release != death.release for each in others):
        return True
    return _works(slot, death) and (bool(others) or is_harmful(harm, slot.call.caller, now))


def _works(slot: Slot, death: Death) -> bool:
    """Return whether the release of a dead process has answered calls like a suspect."""
    return death.release in slot.call.telling_kind.releases
