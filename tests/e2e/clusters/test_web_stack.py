"""examples/web_stack under load, with the real programs: a reader types the commands of its guide."""

from __future__ import annotations

import hmac
import json
import os
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

import psutil
import pytest
import yaml
from e2e.clusters.http_load import PATH, Client, Load, require_programs, run_load
from e2e.guides.web_stack import EXAMPLE, install_example
from support.followed_page import BLOCK, INSTALLED, Shell, follow, read_sections, replaced, shell, type_in
from testbed.cluster import ROOT, Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

GUIDE = ROOT / "docs" / "guides" / "web-stack.md"

CLIENTS = (
    Client(),
    Client(keeps_alive=False),
    Client("POST"),
    # Its connection is idle at most reloads.
    Client("POST", "/orders", pause_s=1.0),
    Client(path="/slow"),
    Client(path="/slow", keeps_alive=False),
)


def read_blocks(language: str) -> list[str]:
    return [block for kind, block in BLOCK.findall(GUIDE.read_text()) if kind == language]


def test__guide__shows_the_configuration_of_the_example() -> None:
    shown: dict[str, dict] = {}
    for block in read_blocks("yaml"):
        for section, keys in yaml.safe_load(block).items():
            shown[section] = shown[section] | keys if section in shown else keys
    assert shown == yaml.safe_load((EXAMPLE / "app" / "quaestor.cluster.config.yml").read_text())


@dataclass
class Site:
    """A running copy of the example."""

    directory: Path
    reader: Shell
    cluster: Cluster
    port: int
    database: Any

    def type_in(self, *commands: str, code: int = 0) -> str:
        """Type commands of the guide, with any number for the release. Return the output of the last one."""
        *first, last = commands
        for command in commands:
            assert replaced(command, {"/3": "/2", "/4": "/2"}) in "".join(read_blocks("sh")).splitlines()
        for command in first:
            type_in(self.reader, command)
        found, output = self.reader.run(last)
        assert found == code, output
        return " ".join(output.split())

    def deploy(self, number: int, files: dict[str, str], *, code: int = 0) -> str:
        """Deploy a release in which some files differ from the example."""
        self.type_in(f"cp -r app releases/{number}")
        for name, text in files.items():
            (self.directory / "releases" / str(number) / name).write_text(text)
        return self.type_in(f"ln -sfn releases/{number} current", "quaestor apply --yes", code=code)

    def find_pids(self, *agents: str) -> set[int]:
        members = self.cluster.status()["members"]
        return {each["pid"] for each in members if each["member"].partition("/")[0] in agents}

    def find_children(self, agent: str) -> set[int]:
        return {child.pid for pid in self.find_pids(agent) for child in psutil.Process(pid).children()}

    def read_receipts(self, field: str) -> list[str]:
        return [receipt[field] for _, receipt in self.database.xrange("receipts")]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    """Yield the example, started as its guide says. Only its ports differ."""
    require_programs("haproxy", "redis-server", "gunicorn", "celery", "curl")
    directory, environment = tmp_path / "shop", tmp_path / "venv"
    ports = {port: str(free_port()) for port in ("5150", "6380", "8053", "8080")}
    install_example(environment, ports)
    cluster = Cluster(directory=tmp_path, worker_ports=(), balancer_port=int(ports["5150"]), name="shop")
    with shell(tmp_path, os.environ | {"PATH": PATH, "VIRTUAL_ENV": str(environment)}, state=tmp_path) as reader:
        given = INSTALLED | ports
        _, answer = follow(read_sections(GUIDE, "Start the example"), reader, folder=directory, given=given)[-1]
        assert json.loads(answer.splitlines()[-1])["order"] == 1
        with pytest.importorskip("redis").Redis("127.0.0.1", int(ports["6380"]), decode_responses=True) as database:
            yield Site(directory, reader, cluster, int(ports["8080"]), database)


def collect(load: Load, key: str) -> set:
    """Return the values of a key in the next answers."""
    return {json.loads(body)[key] for body in load.wait_for_answers(30)}


def assert_replaced(site: Site, load: Load, former: set[int]) -> None:
    assert not former & site.find_pids("Web", "Worker")
    members = site.find_pids("Web")
    assert len(members) == 2
    wait_until(lambda: collect(load, "master") == members, what="answers of all new members, and no others")


def deploy_good_release(site: Site, load: Load) -> None:
    former = site.find_pids("Web", "Worker")
    (site.directory / "app" / "migrations" / "002-coffee.lua").write_text("redis.call('HSET', 'prices', 'coffee', 4)")
    site.deploy(2, {})
    assert_replaced(site, load, former)
    assert collect(load, "release") == {"2"}
    assert site.database.hgetall("prices") == {"tea": "3", "coffee": "4"}
    wait_until(lambda: "2" in site.read_receipts("release"), what="a task of the new release")


def deploy_bad_release(site: Site, load: Load) -> None:
    former = site.find_pids("Web", "Worker")
    output = site.deploy(3, {"web.py": "import a_forgotten_library\n"}, code=1)
    assert "failed, and 2 is in force again: Web/" in output
    assert "No module named 'a_forgotten_library'" in (site.cluster.directory / "log/shop/Web-1.log").read_text()
    assert site.find_pids("Web", "Worker") == former
    assert collect(load, "release") == {"2"}


def deploy_bad_migration(site: Site, load: Load) -> None:
    former = site.find_pids("Web", "Worker")
    output = site.deploy(4, {"migrations/003-typo.lua": "redis.call('RENAME', 'odrers', 'sales')"}, code=1)
    assert "no such key" in output
    assert site.find_pids("Web", "Worker") == former
    assert collect(load, "release") == {"2"}
    assert site.database.scard("migrations") == 2
    site.type_in("ln -sfn releases/2 current")


def change_secret(site: Site, load: Load) -> None:
    former = site.find_pids("Web", "Worker")
    site.type_in(
        'sed -i "/^SIGNING_KEY=/s/=.*/=$(openssl rand -hex 32)/" shared/secrets.env',
        "quaestor apply --yes",
    )
    assert_replaced(site, load, former)
    key = (site.directory / "shared" / "secrets.env").read_text().strip().removeprefix("SIGNING_KEY=")

    def sign(text: object) -> str:
        return hmac.new(key.encode(), str(text).encode(), "sha256").hexdigest()[:16]

    assert collect(load, "signature") == {sign("shop")}
    wait_until(
        lambda: set(map(sign, site.read_receipts("order"))) & set(site.read_receipts("signature")),
        what="a task with the new secret",
    )


def reload_gunicorn(site: Site, load: Load) -> None:
    members, former = site.find_pids("Web"), site.find_children("Web")
    site.type_in("quaestor signal HUP Web")
    wait_until(lambda: not former & site.find_children("Web"), what="the end of gunicorn's workers")
    assert not former & collect(load, "worker")
    assert site.find_pids("Web") == members


def reload_proxy(site: Site, load: Load) -> None:
    # A new process of HAProxy lacks its servers only for milliseconds.
    with run_load(site.port, Client(pause_s=0.001), Client(pause_s=0.001, keeps_alive=False)) as burst:
        for _ in range(8):
            former = site.find_children("Proxy")
            site.type_in("quaestor signal USR2 Proxy")
            wait_until(lambda former=former: not former & site.find_children("Proxy"), what="the end of its worker")
            load.wait_for_answers(30)
    load.exchanges.extend(burst.exchanges)


def restart_in_turn(site: Site, load: Load) -> None:
    former = site.find_pids("Web", "Worker")
    site.type_in("quaestor restart Web Worker --rolling")
    assert_replaced(site, load, former)


def run_nightly_job(site: Site, _: Load) -> None:
    assert "release 2: " in site.type_in("quaestor run-now Report", "quaestor logs Report")


STEPS = (
    deploy_good_release,
    deploy_bad_release,
    deploy_bad_migration,
    change_secret,
    reload_gunicorn,
    reload_proxy,
    restart_in_turn,
    run_nightly_job,
)


@pytest.mark.long
@pytest.mark.timeout(600)
def test__releases_reloads_and_restarts__fail_no_request_and_cut_no_task(
    site: Site, record_property: Callable[[str, object], None]
) -> None:
    lasting = site.find_pids("Redis", "Proxy")
    times = [time.monotonic()]
    with run_load(site.port, *CLIENTS) as load:
        assert_replaced(site, load, set())
        type_in(site.reader, "quaestor doctor -c current")
        for step in STEPS:
            step(site, load)
            times.append(time.monotonic())
    assert site.find_pids("Redis", "Proxy") == lasting

    answered = [each for each in load.exchanges if not each.failure]
    orders = {json.loads(each.body)["order"]: each for each in answered if each.client.path == "/orders"}
    with suppress(TimeoutError):
        wait_until(lambda: set(orders) <= set(map(int, site.read_receipts("order"))))
    # A task that runs a second time ends before its worker does.
    type_in(site.reader, "quaestor stop Worker")
    receipts = Counter(map(int, site.read_receipts("order")))

    lines = [f"{'web stack':<22} seconds  requests  failed  tasks  not once"]
    for step, (begin, end) in zip(STEPS, pairwise(times), strict=True):
        sent = [each for each in load.exchanges if begin <= each.sent_at < end]
        tasks = [order for order, each in orders.items() if begin <= each.sent_at < end]
        failed, wrong = sum(bool(each.failure) for each in sent), sum(receipts[order] != 1 for order in tasks)
        lines.append(f"{step.__name__:<22} {end - begin:7.0f} {len(sent):9} {failed:7} {len(tasks):6} {wrong:9}")
    figures = "\n".join(lines)
    record_property("figures", figures)
    assert load.failed == [], figures
    assert receipts == Counter([1, *orders]), figures
    assert {each.client for each in answered} >= set(CLIENTS)
