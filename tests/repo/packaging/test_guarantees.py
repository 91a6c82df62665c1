"""Each guarantee of the manual names a test."""

import re

from testbed.cluster import ROOT

PAGE = ROOT / "docs" / "reference" / "guarantees.md"


def test__guarantees__each_names_a_test_that_exists() -> None:
    promised = re.sub(r"(?ms)^\*\*Not guaranteed:\*\*$.*?(?=^## |\Z)", "", PAGE.read_text())
    guarantees = re.findall(r"(?m)^- .*(?:\n  .*)*", promised)
    assert len(guarantees) > 30
    for guarantee in guarantees:
        tests = re.findall(r"\[`(\w+)`\]\((\S+\.py)\)", guarantee)
        assert tests, guarantee
        for name, file in tests:
            assert re.search(rf"(?m)^(async def |def |class )?{name}\b", (PAGE.parent / file).read_text()), name
