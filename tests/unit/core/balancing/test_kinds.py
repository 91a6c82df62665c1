"""Which calls are of one kind, and whose fault a failure is."""

from itertools import product

import pytest

from quaestor_actors.core.balancing.kinds import MAX_KINDS, Fault, Kind, Kinds


def name(kinds, method):
    return kinds.find(method)[1].name


@pytest.mark.parametrize(
    ("method", "kind"),
    [
        ("POST /v1/chat/completions", "POST /v1/chat/completions"),
        ("/inference.v2.Model/Predict", "/inference.v2.Model/Predict"),
        ("GET /jobs/7/result", "GET /jobs/*/result"),
        ("GET /jobs/3f2a9c1e-77b0", "GET /jobs/*"),
        ("", "*"),
    ],
)
def test__method_that_has_come_before__is_a_kind_without_its_ids(method, kind):
    kinds = Kinds()
    for _ in method.split("/"):
        name(kinds, method)
    assert name(kinds, method) == kind


@pytest.mark.parametrize("polls", [0, 5])
def test__paths_with_names_as_ids__keep_their_routes_apart__and_push_out_no_other(polls):
    kinds, names = Kinds(), []
    name(kinds, "POST /predict")
    predict = kinds.find("POST /predict")[1]
    for letters in product("abcdefgh", repeat=4):
        names += [name(kinds, f"GET /jobs/{''.join(letters)}/{end}") for end in ["status"] * polls + ["render"]]
    assert set(names[200:]) == {"GET /jobs/*/render", *["GET /jobs/*/status"] * polls}
    assert predict in list(kinds)


def test__endless_different_paths__take_bounded_memory():
    kinds = Kinds()
    for number in range(5000):
        for _ in range(3):
            name(kinds, f"GET /{'x' * (number % 70)}/{'y' * (number // 70)}")
    assert len(list(kinds)) == 1 + MAX_KINDS


def list_faults(story):
    """A story has a word for each second: a caller's letter, a member's digit, and a sign.

    That is + for an answer, ~ for a cheap one, x for a rejection, and - for a failure.
    """
    kind, faults = Kind("POST /predict"), []
    for now, (caller, member, sign) in enumerate(story.split()):
        if sign != "-":
            kind.record_answer(caller, member, sent_at=now - 0.5, work_s={"+": 0.5, "~": 0.001, "x": 0}[sign], now=now)
        else:
            faults.append(kind.record_failure(caller, member, now))
    return faults


MEMBER, UNCERTAIN, CALLER = Fault.MEMBER, Fault.UNCERTAIN, Fault.CALLER
STORIES = {
    "the only caller": ("a1- a1- a2- a2-", [MEMBER, UNCERTAIN, MEMBER, UNCERTAIN]),
    "answers elsewhere": ("a1- a2+ a1- a2+ a1-", [MEMBER] * 3),
    "bad input": ("g1+ b1- b1- b2- g2+ b2-", [MEMBER, CALLER, CALLER, CALLER]),
    "bad input of a caller that was answered": ("b1+ g1+ b2- b2- b1- b2-", [MEMBER, UNCERTAIN, CALLER, CALLER]),
    "a successor fails one caller": ("a1+ g1+ a2- g2+ a2- a2-", [MEMBER, UNCERTAIN, UNCERTAIN]),
    "all begin to fail": ("g1+ b1- b1- g1- b1- g1-", [MEMBER, CALLER, MEMBER, UNCERTAIN, UNCERTAIN]),
    "most callers fail": ("a1- b1- g1+ a1- b1-", [MEMBER, MEMBER, UNCERTAIN, UNCERTAIN]),
    "only a monitor is answered": ("a1+ m1~ a1- m1~ a1- a1-", [MEMBER, UNCERTAIN, UNCERTAIN]),
    "a monitor is rejected": ("m1x a1- a1- m1x a1-", [MEMBER, UNCERTAIN, UNCERTAIN]),
    "others have failed long ago": ("x1- y1-" + " g1+" * 10 + " b1- b1-", [MEMBER, MEMBER, MEMBER, CALLER]),
    "an old answer ceases to count": ("g1+" + " b1-" * 12, [MEMBER, *[CALLER] * 9, UNCERTAIN, UNCERTAIN]),
}


@pytest.mark.parametrize(("story", "faults"), STORIES.values(), ids=STORIES)
def test__failure__has_its_fault(story, faults):
    assert list_faults(story) == faults
