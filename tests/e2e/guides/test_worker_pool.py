"""Follows the guide to a pool of workers, with its real model."""

import re
from collections import Counter

import pytest
from e2e.clusters.http_load import require_programs
from support.followed_page import INSTALLED, follow, repeating, type_in
from testbed.cluster import ROOT
from testbed.ports import free_port


def count_answers(output):
    return Counter({answer: int(count) for count, answer in re.findall(r"(?m)^ *(\d+) (.+)$", output)})


@pytest.mark.long
@pytest.mark.timeout(600)
def test__pool__survives_overload__and_loses_no_call_to_a_deploy(reader, tmp_path):
    require_programs("flite", "npm")
    pytest.importorskip("pocketsphinx", reason="`make test-long` installs the model")
    given = INSTALLED | {"speech/releases": "speech/releases speech/shared", "pip install": "true"}
    given["5150"] = str(free_port())
    installed = "shared/venv/share/quaestor-actors/examples/node/{pool.js,service_discovery.proto}"
    given[installed] = f"{ROOT}/examples/node/pool.js {ROOT}/protos/service_discovery.proto"
    # The same overload for longer, because on a busy machine a single call can take five seconds.
    given["client.py 100 5"] = "client.py 300 15"
    done = dict(follow(ROOT / "docs/guides/worker-pool.md", reader, folder=tmp_path / "speech", given=given))

    for client in ("python app/client.py 4 60", "node client.js"):
        processes = re.findall(r"process (\d+) of release \d: hello world", done[client])
        assert (len(processes), len(set(processes))) == (4, 2)
    overloaded = count_answers(done["python app/client.py 300 15 | sort | uniq -c"])
    assert overloaded.pop("DEADLINE_EXCEEDED") > 150
    assert overloaded.keys() == set(done["python app/client.py 4 60"].splitlines()), "the same two processes answer"
    assert "Speech/3: serving" in done["quaestor scale Speech 3"]
    deployed = count_answers(done["wait && sort answers | uniq -c"])
    assert deployed.total() == 60
    assert [answer for answer in overloaded + deployed if not answer.endswith(": hello world")] == []
    assert any("release 2" in answer for answer in deployed)

    # Each call of this release is stuck, and its limit is lower.
    stuck = 's/model.process_raw.*/__import__("time").sleep(600)/; s/maxCallSeconds: 60/maxCallSeconds: 10/'
    files = "releases/3/worker.py releases/3/quaestor.cluster.config.yml"
    type_in(reader, f"cp -r app releases/3 && sed -i '{stuck}' {files} && ln -sfn releases/3 current")
    with repeating(reader, "python app/client.py 3 60"):
        code, output = reader.run("quaestor apply --yes")
    assert (code, "a call of /Speech/Transcribe has run for longer than maxCallSeconds" in output) == (1, True)
    assert type_in(reader, "grep -v 'release 2: hello world' answers") == "DEADLINE_EXCEEDED\n"
    type_in(reader, "ln -sfn releases/2 current")
    assert "in Transcribe" in type_in(reader, "quaestor logs Speech -n 500")

    # A header without samples, and then no file of that kind.
    for size in (44, 3):
        assert type_in(reader, f"truncate -s {size} sample.wav; python app/client.py 1 60") == "INVALID_ARGUMENT\n"
    type_in(reader, "quaestor doctor")
