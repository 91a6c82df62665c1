"""A change that version 0.2.0 has begun: the next launcher and supervisor go on with it."""

from __future__ import annotations

import json
from dataclasses import replace

from support.agent_story import RULES, Story, by_name
from unit.daemon.launcher.test_changes import begun, spec

from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.core.agent.state import AgentSpecChanged
from quaestor_actors.core.agent.trial import TrialStage
from quaestor_actors.core.changes.verdict import Canary, describe_steps

ENTRY = """{"version": 1, "number": 2, "at": 1798282870.49, "by": "ann", "how": "apply",
 "configuration": {"files": {"/srv/c.yml": "2"}, "folder": "/srv", "links": {}, "digest": "2", "secrets_digest": "",
  "watched": []},
 "actions": ["replace  Worker/1: commandLineArguments: 1 -> 2"], "former": 1,
 "canary": {"count": 1, "is_percent": false}, "result": "canary", "reason": "", "judged_at": 1798282872.69,
 "set_aside": null}"""
GROUP = (
    '{"group":{"phase":"running","reason":"","restarts":[],"held":[],"retired":{"W/1":2},"rollout":{"reason":"",'
    '"left":[],"under_way":{},"aborted":"","number":0},"kept":true,'
    '"trial":{"number":2,"taken":{"W/1":96.4},"attempts":{},"proven":true,"stopped":""}}}\n'
)


def test__history_without_steps__gets_them_from_the_next_launcher(tmp_path):
    good = json.loads(ENTRY) | {"number": 1, "former": None, "canary": None, "result": "good"}
    good["configuration"]["digest"] = "1"
    (tmp_path / "history").mkdir(mode=0o700)
    (tmp_path / "history/1.json").write_text(json.dumps(good))
    (tmp_path / "history/2.json").write_text(ENTRY)
    change = begun(tmp_path, spec("2"))[0].change
    assert (change.number, change.previous_spec, change.canary) == (2, spec("1"), Canary(count=1))
    assert describe_steps(change.steps) == ("prove Worker", "replace Worker", "commit")


def test__state_file_without_a_stage__keeps_its_canary(tmp_path):
    story = Story(replace(RULES, max_surge=1), members=2)
    members = {**story.group.members, "W/1": replace(story.member(), fingerprint="new")}
    AgentStateFile(path := tmp_path / "W.json").save(replace(story.group, members=members))
    path.write_text(path.read_text() + GROUP)
    story.group = AgentStateFile(path).load()
    old, new = by_name("f1", 2), by_name("new", 2)
    story.feed(
        AgentSpecChanged(
            new,
            change_number=2,
            last_good=old,
            max_members=1,
            stage=TrialStage.WAIT,
        )
    )
    assert (story.effects, dict(story.group.configured)) == ((), {"W/1": "new", "W/2": "f1"})
    assert story.group.trial.stage is TrialStage.REPLACE
