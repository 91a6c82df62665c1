"""Follows the guide "Releasing to several hosts" in three network namespaces, under a client that does not retry."""

import re

import pytest
from e2e.guides.machines import ADDRESSES, JOIN, PLACE, split_into_steps
from support.followed_page import follow, replaced, type_in
from testbed.cluster import ROOT

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

GUIDE = ROOT / "docs" / "guides" / "releasing-to-several-hosts.md"
CLIENT = """
import os, sys, time
from quaestor_actors.client import Balancers, balanced_channel

with Balancers([sys.argv[1]]) as balancers, balanced_channel("Shop", balancers, max_tries=1) as channel:
    while os.getppid() == int(sys.argv[2]) and not os.path.exists("enough"):
        print(channel.unary_unary("/Shop/Version")(b"", timeout=20).decode())
        time.sleep(0.02)
"""


def test__releasing_to_several_hosts__can_be_followed__and_fails_no_call(tmp_path, networks, shells):
    folders = {host: tmp_path / host / "shop" for host in shells}
    # The namespaces share one file system.
    places = {"etcd: true": "etcd: {dataDirectory: ../data}", "/home/you": str(tmp_path / "a3")}
    text = replaced(GUIDE.read_text(), dict(zip(ADDRESSES.values(), networks.addresses, strict=True)) | places)
    (tmp_path / "ssh").write_text(f'cd "{tmp_path}/$1" && shift && exec "$@"')
    (tmp_path / "client.py").write_text(CLIENT)
    type_in(shells["a1"], f"export RSYNC_RSH='sh {tmp_path}/ssh'")
    type_in(shells["a3"], "stty columns 400 <&1")
    host, given = "a1", {}
    for step in split_into_steps(text):
        host = [host, *PLACE.findall(step)][-1]
        if "## Release\n" in step:
            type_in(shells["a2"], f"python3 {tmp_path}/client.py {networks.addresses[1]}:5150 $$ > answers &")
        for command, output in follow(step, shells[host], folder=folders[host], given=given):
            if command.startswith("quaestor hosts admit"):
                given = {JOIN: re.findall(r"(?m)^quaestor join qj1-\S+", output)[0]}
    type_in(shells["a2"], "touch enough; wait $!")
    answers = (folders["a2"] / "answers").read_text().split()
    assert ({*answers} - {"v3"}, answers[-1]) == ({"v1", "v2", "v4"}, "v2")
    assert (folders["a3"] / "migrations").read_text() == "v1 v2 v4 "
    assert {str((each / "current").readlink()) for each in folders.values()} == {"releases/v2"}
    type_in(shells["a3"], "quaestor doctor")
