"""The documented examples of alerts work: their receivers get what their documents ask for."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from support.alert_receivers import webhook
from testbed.cluster import ROOT

from quaestor_actors.adapters.alerts import sender_process
from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.core.alerts.delivery import DeliveryOutcome
from quaestor_actors.core.alerts.incidents import AlertAction, AlertCondition, Incident, SendAlert
from quaestor_actors.core.alerts.message import AlertMessage, build_message, to_receiver_json
from quaestor_actors.core.alerts.placeholders import PLACEHOLDER_NAMES
from quaestor_actors.core.spec import IncidentKind

PAGE = (ROOT / "docs" / "reference" / "alerts.md").read_text(encoding="utf-8")
OTHER_PAGES = (ROOT / "docs" / "guides" / "monitoring.md", ROOT / "examples" / "monitoring" / "receivers.md")
TEXT = PAGE + "".join(page.read_text(encoding="utf-8") for page in OTHER_PAGES)
EXAMPLES = [each for each in re.findall(r"```yaml\n(.*?)```", TEXT, re.DOTALL) if "notify:" in each]
LINK = f"https://ops.example.org/quaestor/#member={'W' * 60}/0@{'h' * 60}"
KEY = "0123456789abcdef0123456789abcdef"


def message(action: AlertAction = AlertAction.TRIGGER) -> AlertMessage:
    """Return a message with the longest texts that there are."""
    subjects = tuple(f"{'W' * 60}/{number}@{'h' * 60}" for number in range(300))
    troubles = tuple(
        AlertCondition(
            subject=each, kind=IncidentKind.GIVEN_UP, since=0.0, reason=f'{chr(65 + at % 9)} <!channel> "{"r" * 999}'
        )
        for at, each in enumerate(subjects)
    )
    incident = Incident(name=subjects[0], subjects=subjects, kind=IncidentKind.GIVEN_UP, since=0.0, reported_stages={})
    tell = SendAlert(action=action, incident=incident, conditions=troubles if action is AlertAction.TRIGGER else ())
    return build_message(tell, cluster="c" * 60, host="h" * 60, output=["o" * 200] * 10, link=LINK, at=60.0)


def sent(folder: Path, name: str, found: AlertMessage) -> Any:
    """Send a message by the example with this receiver, and return what a server on loopback gets in its place."""
    (example,) = (each for each in EXAMPLES if f"\n    {name}:" in each)
    with webhook() as server:
        secrets = folder / "alerts.secrets"
        secrets.touch(mode=0o600)
        secrets.write_text(f"{name} {KEY if name == 'pagerduty' else server.url}\n")
        (folder / CLUSTER_FILE).write_text(re.sub(r"https://events\S+", server.url, example))
        loaded = load_cluster(folder, environ={})
        assert not loaded.warnings
        (receiver,) = loaded.spec.notify
        assert sender_process._deliver(receiver, found) == DeliveryOutcome()
    return server.documents[0]


def test__slack__gets_plain_text_of_allowed_length(tmp_path: Path) -> None:
    found = sent(tmp_path, "slack", message())
    assert found["text"] == message().summary
    block, link = found["blocks"]
    assert link["text"] == {"type": "mrkdwn", "text": f"<{LINK}|Open the page>"}
    assert block["text"]["type"] == "plain_text"
    assert len(block["text"]["text"]) <= 3000


def test__teams__gets_an_adaptive_card(tmp_path: Path) -> None:
    found = sent(tmp_path, "teams", message())
    (attachment,) = found["attachments"]
    assert (found["type"], attachment["contentType"]) == ("message", "application/vnd.microsoft.card.adaptive")
    assert attachment["content"]["version"] == "1.4"
    without_markdown = {"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": message().text}]}
    assert attachment["content"]["body"] == [without_markdown]
    assert attachment["content"]["actions"][0]["url"] == LINK


def test__pagerduty__gets_an_event_and_its_end(tmp_path: Path) -> None:
    begin, end = (sent(tmp_path, "pagerduty", message(action)) for action in (AlertAction.TRIGGER, AlertAction.RESOLVE))
    assert (begin["event_action"], end["event_action"]) == ("trigger", "resolve")
    assert (begin["routing_key"], begin["links"][0]["href"]) == (KEY, LINK)
    assert begin["dedup_key"] == end["dedup_key"]
    assert 0 < len(begin["dedup_key"]) <= 255
    assert 0 < len(begin["payload"]["summary"]) <= 1024
    assert begin["payload"].keys() >= {"source", "severity"}


def test__other_examples__are_valid(tmp_path: Path) -> None:
    others = [each for each in EXAMPLES if "webhook" not in each]
    assert len(others) == 2
    (tmp_path / "alerts.secrets").touch(mode=0o600)
    (tmp_path / "alerts.secrets").write_text("smtp secret\n")
    for example in others:
        (tmp_path / CLUSTER_FILE).write_text(example.replace("/usr/local/bin/page", "/bin/sh"))
        assert len(load_cluster(tmp_path, environ={}).spec.notify) == 1


def test__table__has_all_fields_and_placeholders() -> None:
    rows = re.findall(r"^\| (`\w+`(?:, `\w+`)*) \| (`\{.*?\}`) \|", PAGE, re.MULTILINE)
    fields = [name for fields, _ in rows for name in re.findall(r"\w+", fields)]
    assert fields == [name.lower() for _, places in rows for name in re.findall(r"\w+", places)]
    assert set(fields) == {name.lower() for name in PLACEHOLDER_NAMES} == to_receiver_json(message()).keys()
