"""What `doctor` says about hosts that do not answer."""

from dataclasses import replace

import pytest
from support.listings import ON_HOSTS, SHOWN, host

from quaestor_actors.cli.doctor import clusters


@pytest.mark.parametrize(
    ("silent", "text"), [(["a3"], "on a3 are unknown"), (["a2", "a3"], "a1 reaches no other host")]
)
def test__silent_hosts__are_one_finding(silent, text):
    hosts = tuple(
        host(name, "lost", is_current=False)
        if name in silent
        else host(name, "joined", tree=SHOWN.tree, is_current=True)
        for name in ("a1", "a2", "a3")
    )
    (found,) = clusters._report_silent_hosts(replace(ON_HOSTS, own_host="a1", hosts=hosts))
    assert text in found.what
