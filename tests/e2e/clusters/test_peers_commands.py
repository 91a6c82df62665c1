"""The commands show real groups: members, leaders and the reasons of changes, through a real peers daemon."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jsonschema
import pytest
from testbed.cluster import QUAESTOR, ROOT, Cluster
from testbed.command_line import Answer, quaestor
from testbed.groups import Groups, run_groups
from testbed.waiting import wait_until


@pytest.fixture
def groups(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Groups]:
    """Give a folder for a peers daemon, and folders in which no cluster has run."""
    for name, folder in (("PEERS", "peers"), ("RUNTIME", "run"), ("LOG", "log")):
        monkeypatch.setenv(f"QUAESTOR_{name}_DIR", str(tmp_path / folder))
    with run_groups(tmp_path / "peers") as found:
        yield found


def table(answer: Answer) -> list[dict[str, str]]:
    """Return the rows of a list, by the titles of the columns."""
    header, *rows = (line.split("\t") for line in answer.out.splitlines())
    return [dict(zip(header, row, strict=True)) for row in rows]


def leader(group: str) -> Any:
    """Return the leader of a group, as `quaestor peers` shows it."""
    found = json.loads(quaestor("peers", "-o", "json").out)["groups"]
    return next((each["leader"] for each in found if each["group"] == group), None)


def test__peers__without_any_group(groups: Groups) -> None:
    assert groups.members == []
    answer = quaestor("peers")
    assert (answer.code, answer.out) == (0, "")
    assert answer.err.startswith("none of your services on this machine has joined a group")
    assert json.loads(quaestor("peers", "-o", "json").out) == {"schemaVersion": 1, "groups": [], "etcds": []}
    named = quaestor("peers", "shop")
    assert (named.code, named.out) == (5, "")
    assert "there is no group 'shop' here" in named.err
    handed = quaestor("peers", "hand-over", "shop")
    assert (handed.code, handed.out) == (4, "")
    assert "run this on a machine with a member of shop" in handed.err


@pytest.mark.long
def test__status__imports_nothing_for_groups_while_no_daemon_runs(groups: Groups) -> None:
    program = (
        "import sys\nfrom quaestor_actors.cli.main import main\ntry:\n    main()\nfinally:\n    print(*sys.modules)"
    )
    command = [sys.executable, "-c", program, "status"]

    def loaded() -> set[str]:
        return set(subprocess.run(command, capture_output=True, text=True, check=False).stdout.split())

    for_groups = {"quaestor_actors.cluster", "quaestor_actors.operations.views.peers"}
    assert loaded() & {*for_groups, "quaestor_actors.cli.commands.status"} == {"quaestor_actors.cli.commands.status"}
    groups.start("shop", "a")
    assert for_groups <= loaded()


@pytest.mark.long
def test__events__of_a_group_where_several_clusters_have_run(groups: Groups, tmp_path: Path) -> None:
    groups.start("shop", "a").expect(leads=True)
    for name in ("one", "two"):
        (tmp_path / "log" / name).mkdir(parents=True)
        (tmp_path / "log" / name / "cluster.events").touch()
    wait_until(lambda: "shop/a" in quaestor("events", "shop").out, what="the event")
    # It does not matter which cluster ran last.
    assert quaestor("events", "shop").err == ""
    assert "--cluster shows another one" in quaestor("events", "Worker").err


def test__a_group__in_every_verb(groups: Groups) -> None:
    first = groups.start("shop", "server_a", metadata={"http": "10.0.0.7:8080"})
    first.expect(leads=True)
    second = groups.start("shop", "server_b")
    groups.start("shop", "spare", standby=True)

    rows = table(quaestor("peers", "shop", "-o", "tsv"))
    assert [(row["MEMBER"], row["ROLE"]) for row in rows] == [
        ("server_a", "leads"),
        ("server_b", "follows"),
        ("spare", "standby"),
    ]
    assert rows[0]["METADATA"] == '{"http":"10.0.0.7:8080"}'

    handed = quaestor("peers", "hand-over", "shop", "server_b")
    assert (handed.code, handed.out, handed.err) == (0, "server_b leads shop\n", "")
    second.expect(leads=True)
    refused = quaestor("peers", "hand-over", "shop", "spare")
    assert refused.code == 5
    assert "spare cannot lead shop; these can: server_a" in refused.err

    # The former leader is back in the line with its next write, at the latest.
    first.ask("cluster.update(metadata={'http': 'moved'})")
    wait_until(lambda: "moved" in quaestor("peers", "shop", "-o", "tsv").out, what="the new metadata")
    second.kill()
    wait_until(lambda: leader("shop") == "server_a", what="the next leader")
    shown = quaestor("explain", "shop")
    assert shown.code == 0
    assert shown.out.startswith("group shop: server_a@")
    assert "server_b: its process has ended" in shown.out
    member = json.loads(quaestor("explain", "shop/server_a", "-o", "json").out)
    assert (member["subject"], member["peer"]["role"]) == ("shop/server_a", "leads")
    assert next(event["after"] for event in member["events"] if event["subject"] == "shop") == "server_a"

    events = table(quaestor("events", "shop", "-o", "tsv"))
    changes = [(row["WAS"], row["IS"]) for row in events if row["WHO"] == "shop"]
    assert changes == [("-", "server_a"), ("server_a", "server_b"), ("server_b", "server_a")]
    assert "asked it to hand over to server_b" in next(row["WHY"] for row in events if row["IS"] == "server_b")
    assert {row["WHO"] for row in table(quaestor("events", "shop/server_b", "-o", "tsv"))} == {"shop/server_b"}

    status = quaestor("status")
    assert status.code == 4
    assert "services here are in groups (shop), which `quaestor peers` shows" in status.err
    unknown = quaestor("explain", "shap")
    assert unknown.code == 4
    assert "no group has it either: there are shop" in unknown.err


@pytest.mark.long
def test__events__follow_a_group(groups: Groups) -> None:
    first = groups.start("shop", "a")
    groups.start("shop", "b")
    command = [str(QUAESTOR), "events", "-f", "shop", "-o", "json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as following:
        assert following.stdout is not None
        first.kill()
        for line in following.stdout:
            (event,) = json.loads(line)["events"]
            if (event["before"], event["after"]) == ("a", "b"):
                break
        following.send_signal(signal.SIGINT)
        assert following.wait(20) == 130
    assert event["reason"].startswith("a: its process has ended")


@pytest.mark.long
def test__completion__offers_groups_and_members(groups: Groups) -> None:
    groups.start("shop", "a").expect(leads=True)
    groups.start("shop", "b")

    def completed(*words: str) -> set[str]:
        environment = {**os.environ, "_QUAESTOR_COMPLETE": "bash_complete"}
        environment |= {"COMP_WORDS": " ".join(("quaestor", *words)), "COMP_CWORD": str(len(words))}
        found = subprocess.run([str(QUAESTOR)], env=environment, capture_output=True, text=True, check=True)
        return {line.partition(",")[2] for line in found.stdout.splitlines()}

    assert completed("peers", "") == {"shop", "hand-over"}
    assert completed("peers", "hand-over", "") == {"shop"}
    assert completed("peers", "hand-over", "shop", "") == {"b"}
    assert completed("events", "shop/") == {"shop/a", "shop/b"}


@pytest.mark.long
def test__status__of_a_cluster_has_a_line_for_each_group(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUAESTOR_PEERS_DIR", str(tmp_path / "peers"))
    cluster.launch()
    assert json.loads(cluster.run("status", "-o", "json").stdout)["groups"] == []
    with run_groups(tmp_path / "peers") as groups:
        groups.start("shop", "server_a").expect(leads=True)
        assert "\ngroup shop: server_a@" in cluster.run("status").stdout
        document = json.loads(cluster.run("status", "-o", "json").stdout)
        jsonschema.validate(document, json.loads((ROOT / "docs" / "reference" / "schemas" / "status.json").read_text()))
        (group,) = document["groups"]
        assert (group["group"], group["leader"]) == ("shop", "server_a")
        events = cluster.run("events").stdout
        assert "cluster start" in events
        assert "it was first in line" in events
        assert cluster.run("explain", "shop").stdout.startswith("group shop: server_a@")
    cluster.stop()
