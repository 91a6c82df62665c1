"""A cluster with an HTTP API, and a client that sends real requests to it."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPMessage, HTTPResponse
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from testbed.cluster import Cluster
from testbed.host_cluster import SLEEPERS
from testbed.ports import free_port

TOKENS = {
    "deploy-bot": "operate deploy-bot-may-do-everything",
    "grafana": "read grafana-may-only-read-here",
    "web-team": "operate web-team-may-command-one-agent Sleeper",
}
"""The lines of the file of tokens, by name."""

ANSWER_S = 90.0
"""The time in which the server must answer. After a `wait` of a minute, its answer says what has not ended."""


@dataclass(frozen=True, slots=True)
class Answer:
    """An answer of the API."""

    status: int
    document: Any
    headers: HTTPMessage


@dataclass(frozen=True, slots=True)
class ApiClient:
    """Sends requests with one token."""

    port: int
    name: str = "deploy-bot"
    """Of its token in `TOKENS`."""

    def get(self, path: str, **parameters: Any) -> Answer:
        """Send the parameters in the query. A list sends each of its values."""
        query = f"?{urlencode(parameters, doseq=True)}" if parameters else ""
        return self._answer("GET", f"{path}{query}", None)

    def post(self, path: str, **parameters: Any) -> Answer:
        """Send the parameters as a JSON object."""
        return self._answer("POST", path, json.dumps(parameters))

    def _answer(self, method: str, path: str, body: str | None) -> Answer:
        with self.opened(method, path, body) as response:
            text = response.read()
            return Answer(response.status, json.loads(text), response.headers)

    @contextmanager
    def opened(self, method: str, path: str, body: str | None = None, **headers: str) -> Iterator[HTTPResponse]:
        """Yield the answer when its headers are here; the connection ends with the block."""
        connection = HTTPConnection("127.0.0.1", self.port, timeout=ANSWER_S)
        try:
            token = {"Authorization": f"Bearer {TOKENS[self.name].split()[1]}"}
            connection.request(
                method, path, body, token | {each.replace("_", "-"): text for each, text in headers.items()}
            )
            yield connection.getresponse()
        finally:
            connection.close()


def api_keys(directory: Path, port: int, *, tls: str = "", others: Sequence[str] = ()) -> str:
    """Write the file of tokens, and return the lines of `clusterConfig` for an API with them.

    Args:
        directory: for the file.
        port: of the API.
        tls: the keys for its certificate, as in `certificate: FILE, privateKeyFile: FILE`.
        others: more lines of `clusterConfig`.
    """
    file = directory / "tokens"
    file.touch(mode=0o600)
    file.write_text("".join(f"{name} {rest}\n" for name, rest in TOKENS.items()))
    return "\n".join([f"api: {{port: {port}, tokensFile: {file}, {tls}}}", *others])


@contextmanager
def running_api(
    directory: Path, *, agents: str = SLEEPERS, tls: str = "", others: Sequence[str] = ()
) -> Iterator[tuple[Cluster, ApiClient]]:
    """Run a cluster with an API and without a balancer; yield it when all members serve, with a client.

    Args:
        directory: of the test.
        agents: in YAML; by default two members of the agent `Sleeper`, which start at once.
        tls: as for `api_keys`.
        others: more lines of `clusterConfig`.
    """
    port = free_port()
    cluster = Cluster(directory=directory, worker_ports=(), balancer_port=0)
    cluster.write(agents, cluster_extra=api_keys(directory, port, tls=tls, others=others))
    try:
        cluster.launch()
        cluster.wait_for_output(f"api on http{'s' if tls else ''}://127.0.0.1:{port}")
        yield cluster, ApiClient(port)
    finally:
        cluster.clean_up()
