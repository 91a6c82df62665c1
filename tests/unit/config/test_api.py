"""The keys of the HTTP API."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.certificates import Authority
from unit.config.config_hosts import agent, complaints, load

from quaestor_actors.core.spec import ApiSpec

TOKEN = "0123456789abcdef0123"  # noqa: S105 - of this test alone


def test__cluster__has_an_api_only_where_it_is_configured(tmp_path: Path) -> None:
    assert load(tmp_path, agent("A"), config="logLevel: info", environ={}).spec.api is None
    found = load(tmp_path, agent("A"), config="api: {PORT: 5180, hostNames: q.example}", environ={}).spec.api
    assert found == ApiSpec(port=5180, host_names=("q.example",))


def test__url__is_the_address_for_people_and_its_host_is_allowed(tmp_path: Path) -> None:
    config = "api: {port: 5180, hostNames: q.example, url: 'https://Ops.example.org:8443/quaestor/'}"
    found = load(tmp_path, agent("A"), config=config, environ={}).spec.api
    assert found is not None
    assert (found.url, found.own_url) == ("https://Ops.example.org:8443/quaestor", "http://127.0.0.1:5180")
    assert found.host_names == ("q.example", "ops.example.org")
    assert ApiSpec(port=5180).url == "http://127.0.0.1:5180"


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        *(
            (f"{{port: 5180, url: '{url}'}}", "clusterConfig.api.url: expected an address such as https://ops.")
            for url in ("q.example", f"http://u:{TOKEN}@q", f"http://q/#token={TOKEN}", "http://q:99999", "http://[1]")
        ),
        ("{}", "clusterConfig.api.port: missing; write {port: 5180}, or another free port"),
        ("{port: 5180, certificate: own.pem}", "clusterConfig.api.certificate: privateKeyFile is missing"),
        ("{port: 5180, tokensFile: none}", "there is no file none; make one with: (umask 077; echo"),
        ("{port: 5180, tokensFile: public}", "users other than its owner can access"),
        ("{port: 5180, tokensFile: wrong}", "wrong: line 1: expected NAME read|operate TOKEN [AGENT...]"),
    ],
)
def test__wrong_keys__are_faults_with_their_remedy(tmp_path: Path, keys: str, expected: str) -> None:
    Authority(tmp_path).issue("localhost", file_name="own")
    for name, mode, text in (("public", 0o644, f"bot read {TOKEN}\n"), ("wrong", 0o600, f"bot {TOKEN}\n")):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(mode)
    (found,) = complaints(tmp_path, agent("A"), config=f"api: {keys}")
    assert expected in found
    assert TOKEN not in found


def test__token_for_an_agent_that_is_not_configured__is_a_warning(tmp_path: Path) -> None:
    (tmp_path / "tokens").touch(mode=0o600)
    (tmp_path / "tokens").write_text(f"team read {TOKEN} web Mailr # and Billing\n")
    config = "api: {port: 5180, tokensFile: tokens}"
    (warning,) = load(tmp_path, agent("Web") + agent("Mailer"), config=config, environ={}).warnings
    assert warning.endswith(f"{tmp_path}/tokens: line 1: 'Mailr' is no agent of this cluster; did you mean Mailer?")


def test__port_of_a_member__is_taken(tmp_path: Path) -> None:
    found = complaints(tmp_path, agent("A", "ports: [5180]"), config="api: {port: 5180}")
    assert "the API" in found[0]
