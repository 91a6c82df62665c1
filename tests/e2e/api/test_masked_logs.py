"""The logs that the API serves have no secret of an `envFile`, for any token."""

from __future__ import annotations

import json
import zlib
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import pytest
from e2e.api.event_stream import EventStream
from testbed.api_cluster import ApiClient, api_keys, running_api
from testbed.cluster import Cluster
from testbed.host_cluster import make_hosts, start_hosts
from testbed.ports import free_port

from quaestor_actors.web.api.streams import MAX_LINE_BYTES

FIRST, SECOND = "correct/horse-battery", "purple-monkey-dishwasher"
AGENTS = """
- agentType: Sleeper
  executablePath: sh
  commandLineArguments: "-c 'echo my password is $PASSWORD.; exec sleep 10000'"
  envFile: secrets.env
  probe: none
  settleSeconds: 0
  clusterShutdownAction: Kill
"""


def keep(directory: Path, password: str) -> None:
    (directory / "secrets.env").touch(mode=0o600)
    (directory / "secrets.env").write_text(f"PASSWORD={password}\n")


def append(log: Path, text: str) -> None:
    with log.open("a") as file:
        file.write(text)


def texts(api: ApiClient, query: str = "") -> list[str]:
    with api.opened("GET", f"/v1/logs?{query}") as response:
        return [json.loads(line)["text"] for line in response]


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Cluster, ApiClient]]:
    directory = tmp_path_factory.mktemp("masked")
    keep(directory, FIRST)
    with running_api(directory, agents=AGENTS, others=["applyChanges: manual"]) as found:
        yield found


@pytest.fixture
def log(cluster: Cluster) -> Path:
    return cluster.directory / "log" / cluster.name / "Sleeper-1.log"


@pytest.mark.parametrize("token", ["deploy-bot", "grafana", "web-team"])
@pytest.mark.parametrize("query", ["lines=1000", "since=1h"])
def test__past_lines__are_masked(api: ApiClient, log: Path, token: str, query: str) -> None:
    append(log, f"GET /?p={quote(FIRST, safe='')}\n")
    assert texts(ApiClient(api.port, token), query)[-1] == "GET /?p=***"


def test__rotated_file_and_unfinished_line__are_masked(api: ApiClient, log: Path) -> None:
    rotated = log.with_name(f"{log.name}.1")
    rotated.write_text(f"long ago: {FIRST}\n")
    append(log, f"half of {FIRST[:12]}")
    found = texts(api, "lines=1000")
    append(log, f"{FIRST[12:]}\n")
    rotated.unlink()
    assert (found[0], found[-1]) == ("long ago: ***", "half of ***")


def test__stream__masks_new_lines_also_in_parts(api: ApiClient, log: Path) -> None:
    with EventStream(api, "/v1/logs", lines=0).connected() as documents:
        # The first part ends in the middle of the secret.
        append(log, f"{'x' * (MAX_LINE_BYTES - 1)} {FIRST[:10]}")
        assert next(documents)["text"][-6:] == "xx ***"
        append(log, f"{FIRST[10:]} is long\nand {FIRST} is short\n")
        assert [next(documents)["text"] for _ in range(2)] == ["*** is long", "and *** is short"]


def test__stream_that_resumes_within_a_secret__masks_its_rest(api: ApiClient, log: Path) -> None:
    stream = EventStream(api, "/v1/logs")
    stream.last_id = b64encode(zlib.compress(b'{"Sleeper/1": [%d, null, 0]}' % len("my password is co"))).decode()
    with stream.connected() as documents:
        append(log, "more\n")
        assert next(documents)["text"] == "***."


@pytest.mark.parametrize(("pattern", "expected"), [(r"key=(c|\*{4})", []), (r"key=(x|\*{3})", ["key=***"])])
def test__search__sees_only_the_masked_text(api: ApiClient, log: Path, pattern: str, expected: list[str]) -> None:
    append(log, f"key={FIRST}\n")
    # A remark has no text.
    assert list(filter(None, texts(ApiClient(api.port, "web-team"), f"grep={quote(pattern)}&lines=1"))) == expected


def test__search_of_a_stream__sees_only_the_masked_text_also_after_a_reconnect(api: ApiClient, log: Path) -> None:
    append(log, "HIT 0\nHIT 1\nother\n")
    stream = EventStream(api, "/v1/logs", grep="horse|^hit", ignore_case="true", limit=1)
    with stream.connected() as documents:
        assert next(documents)["text"] == "HIT 1"
        append(log, f"{FIRST}\nhit 2\n")
        assert next(documents)["text"] == "hit 2"
    append(log, f"hit 3\n{FIRST}\nhit 4\n")
    with stream.connected() as documents:
        assert [next(documents)["text"] for _ in range(2)] == ["hit 3", "hit 4"]


def test__search__with_an_invalid_pattern__is_refused(api: ApiClient) -> None:
    answer = api.get("/v1/logs", grep="a(")
    assert (answer.status, answer.document["error"][:35]) == (400, "grep: 'a(' is no regular expression")


def test__limit__gives_the_newest_lines_masked(api: ApiClient, log: Path) -> None:
    append(log, f"1\n2 {FIRST}\n3\n")
    assert texts(api, "limit=2") == ["2 ***", "3"]


def test__changed_secret__both_values_are_masked(cluster: Cluster, api: ApiClient, log: Path) -> None:
    with EventStream(api, "/v1/logs", lines=0).connected() as documents:
        keep(cluster.directory, SECOND)
        assert api.post("/v1/apply", wait=60).status == 200
        assert next(documents)["text"] == "my password is ***."
    assert all(f"my password is {each}." in log.read_text() for each in (FIRST, SECOND))
    assert [each for each in texts(api, "lines=1000") if each.startswith("my ")] == ["my password is ***."] * 2


@pytest.mark.long
def test__other_host__masks_its_own_secrets(tmp_path: Path) -> None:
    hosts, port = make_hosts(tmp_path, addresses=("127.0.0.1", "127.0.0.2"), agents=AGENTS), free_port()
    for host, password in zip(hosts, (FIRST, SECOND), strict=True):
        keep(host.directory, password)
    file = hosts[0].directory / "quaestor.cluster.config.yml"
    file.write_text(file.read_text().replace("agents:", f"  {api_keys(hosts[0].directory, port)}\nagents:", 1))
    try:
        start_hosts(hosts)
        hosts[0].wait_for_output(f"api on http://127.0.0.1:{port}")
        api = ApiClient(port)
        assert texts(api) == ["my password is ***."] * 2
        assert api.get("/v1/explain", select="Sleeper/1@a2").document["output"] == ["my password is ***."]
        with EventStream(api, "/v1/logs", lines=0).connected() as documents:
            append(hosts[1].directory / "log" / hosts[1].name / "Sleeper-1.log", f"again {SECOND}\n")
            assert next(documents)["text"] == "again ***"
        append(hosts[1].directory / "log" / hosts[1].name / "Sleeper-1.log", f"not its own: {FIRST}\n")
        assert texts(api, "grep=monkey|horse") == []
        assert texts(api, "grep=again") == ["again ***"]
        assert texts(api, "limit=1") == ["not its own: ***"]
        burst = [f"{'x' if number % 100 else 'hit'} {number} {'z' * 90}" for number in range(10_000)]
        with EventStream(api, "/v1/logs", lines=0, grep="^hit").connected() as documents:
            append(hosts[1].directory / "log" / hosts[1].name / "Sleeper-1.log", "\n".join(burst) + "\n")
            assert [next(documents)["text"] for _ in range(100)] == burst[::100]
    finally:
        for host in hosts:
            host.clean_up()
