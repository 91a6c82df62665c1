"""The checks that a request must pass before the API answers it."""

from __future__ import annotations

import json
import shutil
import socket
import ssl
from collections.abc import Mapping
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

import pytest
from support.certificates import Authority
from testbed.api_cluster import TOKENS, ApiClient, running_api
from testbed.cluster import Cluster
from testbed.waiting import wait_until

from quaestor_actors.web.api.guards import MAX_BODY_BYTES

TIMEOUT_S = 30.0
TOKEN = TOKENS["deploy-bot"].split()[1]
BOT = f"Bearer {TOKEN}"


def status(api: ApiClient, headers: Mapping[str, str]) -> tuple[int, str]:
    """Ask for the status with these headers; return the code and the reason for a refusal."""
    with closing(HTTPConnection("127.0.0.1", api.port, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", "/v1/status", headers={"Authorization": BOT, **headers})
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read()).get("error", "")


@pytest.mark.parametrize(
    "shown", ["", "Bearer", "Bearer wrong-token-that-is-long", f"Basic {TOKEN}", BOT[:-1], f"{BOT} x"]
)
def test__request_without_a_valid_token__is_refused(api: ApiClient, shown: str) -> None:
    code, why = status(api, {"Authorization": shown})
    assert code == 401
    assert "quaestor api --token" in why
    assert "wrong-token" not in why
    assert TOKEN[:-1] not in why


@pytest.mark.parametrize(
    "host", ["127.0.0.1", "localhost:5180", "LOCALHOST", "[::1]:5180", "10.0.0.7:80", socket.gethostname()]
)
def test__own_names_and_all_addresses__are_answered(api: ApiClient, host: str) -> None:
    assert status(api, {"Host": host}) == (200, "")


@pytest.mark.parametrize("host", ["rebound.example:5180", "127.0.0.1.example", "localhost.example:80", ""])
def test__name_that_a_foreign_page_has_pointed_here__is_refused(api: ApiClient, host: str) -> None:
    code, why = status(api, {"Host": host})
    assert code == 421
    assert "hostNames" in why


@pytest.mark.parametrize(
    "headers",
    [{"Origin": "https://elsewhere.example"}, {"Origin": "null"}, {"Sec-Fetch-Site": "cross-site"}],
)
def test__page_of_another_site__is_refused(api: ApiClient, headers: dict[str, str]) -> None:
    assert status(api, headers)[0] == 403


def test__own_page__is_answered(api: ApiClient) -> None:
    own = {"Origin": f"http://127.0.0.1:{api.port}", "Sec-Fetch-Site": "same-origin"}
    assert status(api, own) == (200, "")


@pytest.mark.parametrize(
    ("origin", "site", "code"),
    [
        ("https://localhost:8443", "same-origin", 200),
        # Another port of the same name is another site.
        ("https://localhost:8443", "same-site", 403),
        ("http://localhost:8080", None, 403),
        # A foreign page has pointed its own name at the proxy.
        ("https://rebound.example", "same-origin", 403),
    ],
)
def test__proxy_that_sends_another_host__only_the_own_page_is_answered(
    api: ApiClient, origin: str, site: str | None, code: int
) -> None:
    assert status(api, {"Origin": origin} | ({"Sec-Fetch-Site": site} if site else {}))[0] == code


def test__login_of_a_proxy__leaves_another_header_for_the_token(api: ApiClient) -> None:
    login = {"Authorization": "Basic b3BzOnNlY3JldA=="}
    assert status(api, login | {"Quaestor-Token": TOKEN}) == (200, "")
    assert status(api, {"Quaestor-Token": "wrong-token-that-is-long"})[0] == 401
    code, why = status(api, login)
    assert (code, why.partition(";")[0]) == (401, "send a token: Quaestor-Token: TOKEN")


def test__body_that_is_too_large__is_refused(api: ApiClient) -> None:
    assert status(api, {"Content-Length": "9" * 12})[0] == 413


def test__body_in_chunks_that_turns_out_too_large__is_refused(api: ApiClient) -> None:
    with closing(HTTPConnection("127.0.0.1", api.port, timeout=TIMEOUT_S)) as connection:
        chunk = b" " * (MAX_BODY_BYTES + 1)
        headers = {"Authorization": BOT, "Transfer-Encoding": "chunked"}
        connection.request("POST", "/v1/stop", b"%x\r\n%s\r\n0\r\n\r\n" % (len(chunk), chunk), headers)
        assert connection.getresponse().status == 413


def test__own_token__needs_no_file(cluster: Cluster, api: ApiClient) -> None:
    token, url = (cluster.run("api", *options).stdout.strip() for options in (["--token"], []))
    assert url == f"http://127.0.0.1:{api.port}"
    assert status(api, {"Authorization": f"Bearer {token}"}) == (200, "")


def test__changed_file_of_tokens__counts_at_once(cluster: Cluster, api: ApiClient) -> None:
    file = cluster.directory / "tokens"
    before = file.read_text()
    for spoil in (
        lambda: file.write_text(before.replace(TOKEN, "another-token-of-the-deploy-bot")),
        lambda: file.write_text(f"{before}nonsense\n"),
        file.unlink,
        lambda: file.chmod(0o666),
    ):
        # The token is valid until each change, or the refusal would prove nothing.
        assert status(api, {}) == (200, "")
        spoil()
        try:
            assert [status(api, {})[0] for _ in range(3)] == [401] * 3
        finally:
            file.touch()
            file.chmod(0o600)
            file.write_text(before)
    # Anybody may send requests, so the log names each fault once.
    assert (cluster.directory / "log" / cluster.name / "system.log").read_text().count(f"no token in {file}") == 3
    assert status(api, {}) == (200, "")


def test__tls__takes_a_renewed_certificate_without_a_restart(tmp_path: Path) -> None:
    authorities = []
    for name in ("old", "new"):
        (tmp_path / name).mkdir()
        authorities.append(Authority(tmp_path / name))
        authorities[-1].issue("localhost", file_name="own")

    def install(name: str) -> None:
        for file in ("own.pem", "own.key"):
            shutil.copy(tmp_path / name / file, tmp_path / file)

    install("old")
    tls = f"certificate: {tmp_path / 'own.pem'}, privateKeyFile: {tmp_path / 'own.key'}"
    with running_api(tmp_path, tls=tls) as (_, api):

        def trusted() -> list[bool]:
            """Tell for each authority whether a client that trusts it alone gets an answer."""
            return [_answers(api.port, authority) for authority in authorities]

        assert trusted() == [True, False]
        install("new")
        wait_until(lambda: trusted() == [False, True], TIMEOUT_S, "the new certificate")


def _answers(port: int, authority: Authority) -> bool:
    context = ssl.create_default_context(cafile=authority.root_file)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    with closing(HTTPSConnection("localhost", port, timeout=TIMEOUT_S, context=context)) as connection:
        try:
            connection.request("GET", "/v1/status", headers={"Authorization": BOT})
        except ssl.SSLCertVerificationError:
            return False
        return connection.getresponse().status == 200


@pytest.mark.long
def test__taken_port__is_named_and_tried_again(tmp_path: Path) -> None:
    with running_api(tmp_path) as (cluster, api):
        with socket.create_server(("127.0.0.1", 0)) as other:
            taken = other.getsockname()[1]
            file = cluster.directory / "quaestor.cluster.config.yml"
            file.write_text(file.read_text().replace(str(api.port), str(taken)))
            cluster.wait_for_output(f"the API's port {taken} on 127.0.0.1 is taken by pid")
        cluster.wait_for_output(f"api on http://127.0.0.1:{taken}")
        assert ApiClient(taken).get("/v1/status").status == 200
