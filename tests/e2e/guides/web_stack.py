"""What the guides that use examples/web_stack share."""

import time

from support.followed_page import replaced
from support.project_files import project_files
from testbed.cluster import ROOT

EXAMPLE = ROOT / "examples" / "web_stack"

POSTPONED_JOBS = {f" {hour} * * *": f" {(time.localtime().tm_hour + 12) % 24} * * *" for hour in (2, 3)}
"""Otherwise the nightly jobs start in the middle of a test that runs at night."""


def install_example(environment, given):
    """Put the example where a wheel does, with some texts replaced."""
    for file in (ROOT / name for name in project_files()):
        if file.is_relative_to(EXAMPLE):
            copy = environment / "share" / "quaestor-actors" / file.relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_text(replaced(file.read_text(), POSTPONED_JOBS | given))
