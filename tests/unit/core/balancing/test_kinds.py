"""Which calls are of one kind, and whose fault a failure is."""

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
    name(kinds, method)
    assert name(kinds, method) == kind


def test__paths_with_names_as_ids__are_one_kind__and_push_out_no_other():
    kinds = Kinds()
    name(kinds, "POST /predict")
    predict = kinds.find("POST /predict")[1]
    names = [
        name(kinds, f"GET /users/{number:x}/photo".translate(str.maketrans("0123456789", "ghijklmnop")))
        for number in range(5000)
    ]
    assert set(names[1:]) == {"GET /users/*"}
    assert predict in list(kinds)


def test__endless_different_paths__take_bounded_memory():
    kinds = Kinds()
    for number in range(5000):
        for _ in range(2):
            name(kinds, f"GET /{'x' * (number % 70)}/{'y' * (number // 70)}")
    assert len(list(kinds)) == 1 + MAX_KINDS


def list_faults(story):
    """A story has a word for each second: a caller's letter, a member's digit, and + for an answer or - if none."""
    kind, faults = Kind("POST /predict"), []
    for now, (caller, member, sign) in enumerate(story.split()):
        if sign == "+":
            kind.record_answer(caller, member, sent_at=now - 0.5, now=now)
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
    "an old answer ceases to count": ("g1+" + " b1-" * 12, [MEMBER, *[CALLER] * 9, UNCERTAIN, UNCERTAIN]),
}


@pytest.mark.parametrize(("story", "faults"), STORIES.values(), ids=STORIES)
def test__failure__has_its_fault(story, faults):
    assert list_faults(story) == faults
