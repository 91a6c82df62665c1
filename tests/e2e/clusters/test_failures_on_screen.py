"""Eight failures in a real terminal of 80 columns: the first command shows the cause and the remedy.

golden/ has these screens. QUAESTOR_REWRITE_GOLDEN=1 takes them anew; read the difference.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest
from e2e.clusters.failures import FAILURES, staged
from e2e.clusters.tmux import TMUX, tmux
from support.golden import REWRITES
from support.small_disks import why_not
from testbed.cluster import QUAESTOR, Cluster
from testbed.waiting import wait_until

GOLDEN = Path(__file__).with_name("golden")
COLUMNS = 80
SHOWN_FOLDER = "/srv/the-shop"
"""In the golden files, instead of the folder of the test."""

QUICK = {"A program does not start", "A directory is missing"}

pytestmark = pytest.mark.skipif(TMUX is None, reason="tmux is not installed")


@pytest.fixture
def folder() -> Iterator[Path]:
    """Yield a folder whose name is as long as the one in the golden files: so lines end at the same words."""
    for number in count(1000):
        path = Path(f"/tmp/shop{number}")  # noqa: S108 - pytest's folders have names of any length
        assert len(str(path)) == len(SHOWN_FOLDER)
        try:
            path.mkdir(0o700)
        except FileExistsError:
            continue
        yield path
        shutil.rmtree(path)
        return


def first_screen(cluster: Cluster, folder: Path) -> str:
    """Return what a terminal shows after `quaestor status`."""
    with tmux(folder, columns=COLUMNS, environment=cluster.environment) as window:
        window.start(*cluster.prefix, str(QUAESTOR), "status")
        assert window.end() == 0
        assert not window.is_wrapped()
        return f"$ quaestor status\n{window.shown()}".replace(str(folder), SHOWN_FOLDER)


def alike(screen: str) -> list[str]:
    """Return the words of a screen without numbers, and of lines that are cut only the first words."""
    whole = re.sub(r"^(\S+ +\S+).*…$", r"\1", screen, flags=re.MULTILINE)
    return re.sub(r"\d+(m\d+s)?", "0", whole).split()


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[pytest.mark.long, pytest.mark.before_release] * (name not in QUICK))
        for name in FAILURES
    ],
)
def test__each_failure__is_explained_by_the_first_command(name: str, folder: Path) -> None:
    if name == "A disk is full" and (reason := why_not()):
        pytest.skip(reason)
    with staged(FAILURES[name], folder) as cluster:
        if name == "etcd does not answer":
            wait_until(lambda: cluster.status()["registry"]["state"] == "degraded", what="the registry to notice")
        screen = first_screen(cluster, folder)
        if FAILURES[name].state != "serving":
            assert cluster.run("explain").stdout.startswith("Shop/1: "), "without a name it explains what fails"
    file = GOLDEN / f"{name.lower().replace(' ', '-')}.txt"
    if REWRITES:
        file.write_text(f"{screen}\n", encoding="utf-8")
    assert alike(file.read_text(encoding="utf-8")) == alike(screen)
