"""What the guides that use examples/web_stack share."""

from contextlib import contextmanager

from support.followed_page import replaced, type_in
from support.project_files import project_files
from testbed.cluster import ROOT

EXAMPLE = ROOT / "examples" / "web_stack"


def install_example(environment, given):
    """Put the example where a wheel does, with some texts replaced."""
    for file in (ROOT / name for name in project_files()):
        if file.is_relative_to(EXAMPLE):
            copy = environment / "share" / "quaestor-actors" / file.relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_text(replaced(file.read_text(), given))


@contextmanager
def repeating(in_shell, command):
    """Repeat a command in the background until the block ends. Each run must succeed."""
    type_in(in_shell, "rm -f enough; : > failures")
    loop = f"until [ -e enough ] || ! kill -0 $$; do {command} || echo failed >&2; sleep 0.1; done"
    type_in(in_shell, f"{loop} > answers 2> failures &")
    try:
        yield
    finally:
        failures = type_in(in_shell, "touch enough; wait $!; cat failures")
    assert failures == ""
    type_in(in_shell, "test -s answers")
