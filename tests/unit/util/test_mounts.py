"""Which paths lead to a mount that may hang, with a real one that does."""

from __future__ import annotations

import subprocess
import sys

import pytest
from support import hung_mounts

PROGRAM = """
import sys
from pathlib import Path
from quaestor_actors.util import mounts
for path in sys.stdin:
    print(mounts.is_remote(Path(path.strip())), mounts.is_on_root_disk(path.strip()), flush=True)
"""


@pytest.mark.skipif(bool(hung_mounts.why_not()), reason=hung_mounts.why_not())
def test__mount__is_found_at_once_and_behind_links_without_touching_it(tmp_path):
    share, link = tmp_path / "my share", tmp_path / "links"
    share.mkdir()
    link.mkdir()
    (link / "relative").symlink_to("../my share/app")
    (link / "absolute").symlink_to(link / "relative")
    (link / "circle").symlink_to("circle")
    with hung_mounts.hung_mounts() as mounts:
        command = [*mounts.prefix, sys.executable, "-c", PROGRAM]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

            def ask(path):
                print(path, file=process.stdin, flush=True)
                return process.stdout.readline().split()

            local = ask(share)
            assert (local[0], ask("/etc/missing")) == ("False", ["False", "True"])
            mounts.hang(share)
            for path in (share, share / "bin", link / "absolute" / "bin", link / ".." / "my share"):
                assert ask(path) == ["True", "False"]
            for path in (link / "circle", tmp_path / "my share 2", link):
                assert ask(path) == local
            mounts.release(share)
            assert ask(share) == local
