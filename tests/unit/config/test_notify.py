"""Those who hear of incidents: their keys, their secrets, and what plans show of them."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from unit.config.config_hosts import agent, complaints, load

from quaestor_actors.core.changes.differences import describe_changes, diff_specs
from quaestor_actors.core.changes.plan import build_plan
from quaestor_actors.core.spec import ClusterSpec, IncidentKind, ReceiverSpec, WebhookSpec

URL = "https://hooks.slack.com/services/T012/B034/aB3dE6gH9jK2mN5pQ8sT1vW4"
MAIL = "host: h, from: a@b, to: c@d"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    file = tmp_path / "secrets"
    file.touch(mode=0o600)
    file.write_text("# of the night shift\n\nkey k1 k2 \n")
    return tmp_path


def test__receiver__has_defaults(folder: Path) -> None:
    (found,) = load(folder, agent("A"), config="notify: {ops: {program: /bin/sh -c page}}", environ={}).spec.notify
    assert found == ReceiverSpec(name="ops", program=("/bin/sh", "-c", "page"), unhealthy_s=60.0)
    assert found.incidents == tuple(IncidentKind)


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ("webhook: {url: 'http://h', body: {more: '{Link}'}}", "{Link} is empty without `api`"),
        (f"mail: {{{MAIL}, user: u, password: '{{secret:key}}', useTLS: false}}", "the password is sent in plain text"),
    ],
)
def test__receiver_that_may_not_do_what_is_meant__is_a_warning(folder: Path, keys: str, expected: str) -> None:
    config = f"notify: {{ops: {{secretsFile: secrets, {keys}}}}}"
    (warning,) = load(folder, agent("A"), config=config, environ={}).warnings
    assert expected in warning


@pytest.mark.parametrize(
    ("receiver", "expected"),
    [
        ("{}", "ops: expected one of program, webhook and mail, found none"),
        (
            f"{{program: /bin/sh, mail: {{{MAIL}}}}}",
            "ops: expected one of program, webhook and mail, found program and mail",
        ),
        ("{program: missing-program}", "ops.program: "),
        ("{program: /bin/sh, agents: [a, b]}", "ops.agents[1]: there is no agent or actor b (known are A)"),
        ("{program: /bin/sh, incidents: [givenup]}", "ops.incidents[0]: expected given_up, unhealthy"),
        ("{webhook: {}}", "ops.webhook.url: missing"),
        ("{webhook: {url: ftp://x}}", "ops.webhook.url: expected an address that begins with https://"),
        ("{webhook: {url: http://x, headers: {A b: c}}}", "ops.webhook.headers.A b: 'A b' cannot name an HTTP header"),
        (
            "{webhook: {url: http://x, body: {a: [{b: '{Sumary}'}]}}}",
            "ops.webhook.body: unknown placeholder {Sumary} (did you mean {Summary}?)",
        ),
        ("{webhook: {url: '{secret:key}'}}", "ops.secretsFile: missing; name the file with the secret key"),
        ("{webhook: {url: '{secret:other}'}, secretsFile: secrets}", "ops.secretsFile: "),
        ("{mail: {host: h, from: a@b}}", "ops.mail.to: missing"),
        ("{mail: {host: h, from: A <a@b>, to: c@d}}", "ops.mail.from: expected an address such as ops@example.org"),
        (f"{{mail: {{{MAIL}, user: u}}}}", "ops.mail.user: authentication needs both user and password"),
        (f"{{mail: {{{MAIL}, user: u, password: p4ss}}}}", "ops.mail.password: expected {secret:NAME}"),
    ],
)
def test__wrong_receiver__is_a_fault(folder: Path, receiver: str, expected: str) -> None:
    (found,) = complaints(folder, agent("A"), config=f"notify: {{ops: {receiver}}}")
    assert found.startswith(f"clusterConfig.notify.{expected}")
    assert "p4ss" not in found


@pytest.mark.parametrize(
    ("content", "mode", "expected"),
    [
        ("key k", 0o644, "users other than its owner can access"),
        ("key", 0o600, "line 1: expected NAME SECRET"),
        ("key k\nkey l", 0o600, "line 2: a second secret with the name key"),
    ],
)
def test__unusable_secrets__are_a_fault_without_them(folder: Path, content: str, mode: int, expected: str) -> None:
    (folder / "secrets").write_text(content)
    (folder / "secrets").chmod(mode)
    config = "notify: {ops: {webhook: {url: '{secret:key}'}, secretsFile: secrets}}"
    (found,) = complaints(folder, agent("A"), config=config)
    assert expected in found


def test__secret_in_the_configuration__is_a_warning_without_it(folder: Path) -> None:
    found = load(folder, agent("A"), config=f"notify: {{ops: {{webhook: {{url: '{URL}'}}}}}}", environ={})
    (warning,) = found.warnings
    assert warning.endswith("has a secret; write it into secretsFile, and {secret:NAME} in its place")
    assert URL[-8:] not in f"{found.warnings} {found.spec!r}"


def test__plan__hides_addresses_and_bodies() -> None:
    webhook = WebhookSpec(url=URL, headers=(("A", "b"),), body={"key": "k"})
    before = ClusterSpec(name="c", notify=(ReceiverSpec(name="ops", webhook=webhook),))
    after = replace(webhook, url=f"{URL}x", headers=(("A", "c"),), body={"key": "l"})
    changes = diff_specs(before, replace(before, notify=(ReceiverSpec(name="ops", webhook=after),)))
    assert describe_changes(changes) == (
        "notify.ops.webhook: url changed; notify.ops.webhook.headers: A changed; notify.ops.webhook: body changed"
    )


@pytest.mark.parametrize("missing", [{"program": ("/missing/page",)}, {"secrets_file": "/missing/secrets"}])
def test__missing_file__in_a_changed_configuration__is_refused(missing: dict[str, Any]) -> None:
    running, changed = (ClusterSpec(name="c", notify=(ReceiverSpec(name="ops", **each),)) for each in ({}, missing))
    (name,) = missing.values()
    lacking = replace(changed, lacks=(f"there is no file {name if isinstance(name, str) else name[0]}",))
    assert build_plan(running, lacking).refusal == lacking.lacks[0]
    assert build_plan(lacking, lacking).refusal is None


@pytest.mark.parametrize(
    ("receiver", "expected"),
    [
        (f"{{webhook: {URL}}}", "found text 'https://hooks.slack.com/***'"),
        ("{webhook: {url: http://x, headers: 'Authorization: tulip'}}", "found text 'Authorization: ***'"),
        ("{mail: 'smtp://shop:tulip@h'}", "found text 'smtp://shop:***@h'"),
        ("{program: [page, --token, tulip]}", "(write page --token ***)"),
    ],
)
def test__secret_in_a_value_of_the_wrong_kind__is_not_quoted(folder: Path, receiver: str, expected: str) -> None:
    errors = complaints(folder, agent("A"), config=f"notify: {{ops: {receiver}}}", environ={})
    assert any(error.endswith(expected) for error in errors), errors
