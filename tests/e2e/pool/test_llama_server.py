"""The real llama-server, in the pool that `quaestor init` writes. While it loads, it answers every request with 503."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

import psutil
import pytest
import yaml
from e2e.clusters.http_load import require_programs
from e2e.pool.slow_disk import delay_opening
from testbed.cluster import QUAESTOR, ROOT, Cluster
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S, wait_until

pytestmark = pytest.mark.long

LLAMA_SERVER = ROOT / ".venv" / "llama" / "bin" / "llama-server"
# Without mmap, a server that has loaded the model no longer has the file open.
OPTIONS = "--model tiny.gguf --no-mmap --ctx-size 65536 --parallel 1 --threads 1 --host {HostName} --port {Port}"


@pytest.fixture
def cluster(tmp_path):
    require_programs(str(LLAMA_SERVER))
    pytest.importorskip("gguf", reason="`make test-long` installs it")
    from support.tiny_model import write_tiny_model  # noqa: PLC0415 - `make test` collects this file without gguf

    write_tiny_model(tmp_path / "tiny.gguf")
    cluster = Cluster(tmp_path, worker_ports=(), balancer_port=free_port())
    cluster.gateway_port = free_port()
    init = [QUAESTOR, "init", "--pool", "http", "--service", "Llm", "--count", "1", "--", LLAMA_SERVER]
    subprocess.run([*init, *OPTIONS.split()], cwd=tmp_path, env=cluster.environment, check=True)
    file = tmp_path / "quaestor.cluster.config.yml"
    text = file.read_text().replace("port: 8000", f"port: {cluster.gateway_port}")
    file.write_text(text.replace("port: 5150", f"port: {cluster.balancer_port}"))
    cluster.name = yaml.safe_load(text)["clusterConfig"]["name"]
    try:
        cluster.launch()
        yield cluster
    finally:
        cluster.clean_up()


def send(port, path="/v1/chat/completions", *, tokens=None):
    connection = HTTPConnection("localhost", port, timeout=PATIENCE_S)
    chat = {"messages": [{"role": "user", "content": "Hello"}], "max_tokens": tokens, "ignore_eos": True}
    connection.request("POST" if tokens else "GET", path, json.dumps(chat) if tokens else None)
    return closing(connection)


def ask(port, path="/v1/chat/completions", *, tokens=None):
    """Return the body of a good answer. No request is repeated."""
    with send(port, path, tokens=tokens) as connection, connection.getresponse() as answer:
        body = answer.read()
    assert answer.status == 200, body
    return json.loads(body)


def chat(cluster):
    assert ask(cluster.gateway_port, tokens=50)["usage"]["completion_tokens"] == 50


def test__rolling_restart_and_kill__lose_no_call_while_the_model_loads(cluster):
    with delay_opening(cluster.directory / "tiny.gguf") as has_delayed, ThreadPoolExecutor(1) as threads:
        restart = threads.submit(cluster.run, "restart", "Llm", "--rolling")
        wait_until(lambda: chat(cluster) or restart.done(), what="the restart")
    assert restart.result().returncode == 0, restart.result()
    assert has_delayed.is_set()

    pid = cluster.wait_for_member("Llm/1", "serving")["pid"]
    with delay_opening(cluster.directory / "tiny.gguf") as has_delayed, ThreadPoolExecutor(3) as threads:
        assert cluster.run("signal", "KILL", "Llm/1").returncode == 0
        # Its port stays open until its last thread has ended. A POST that came so early might have begun.
        wait_until(lambda: not psutil.pid_exists(pid), what="the member to die")
        list(threads.map(chat, [cluster] * 6))
    assert has_delayed.is_set()


def test__long_generation__blocks_no_free_path_and_ends_when_its_caller_hangs_up(cluster):
    member = cluster.wait_for_member("Llm/1", "serving")
    # It would take many minutes, because each token takes longer than the one before.
    with send(cluster.gateway_port, tokens=65000):
        wait_until(lambda: ask(member["port"], "/slots")[0]["is_processing"], what="the generation")
        assert ask(cluster.gateway_port, "/v1/models")["data"][0]["id"] == "tiny.gguf"
        assert ask(cluster.gateway_port, "/health") == {"status": "ok"}
        assert ask(member["port"], "/slots")[0]["is_processing"]
    chat(cluster)
    assert cluster.member("Llm/1")["pid"] == member["pid"]
