"""Follows "Going to production" under a real systemd: with the pool, and with the web stack and its recipes."""

import json
import re
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from e2e.clusters.http_load import require_programs
from e2e.guides.speech import REQUEST, write_app
from e2e.guides.systemd_machine import boot
from e2e.guides.web_stack import POSTPONED_JOBS, install_example
from support.followed_page import (
    GUIDES,
    INSTALLED,
    follow,
    read_sections,
    read_status,
    repeating,
    split_into_steps,
    type_in,
)
from support.other_user import needs_root
from testbed.cluster import ROOT
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(900), needs_root]

PRODUCTION, RECIPES = GUIDES / "production.md", GUIDES / "recipes.md"
SETUP, UPGRADE, REHEARSAL, _ = re.split(r"## (?:Upgrade|Rehearse|Several)", PRODUCTION.read_text())
CADDY = ROOT / ".venv" / "caddy" / "bin" / "caddy"
POSTGRES = max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=Path("/usr/lib/postgresql/N/bin/postgres"))
USER = re.compile(r"As \*\*(\w+)\*\*")
"""Says who types, until the guide names another user."""
GIVEN = {
    **{f"python3 -m venv /opt/quaestor-{each}": f"ln -s {sys.prefix}/bin /opt/quaestor-{each}" for each in "12"},
    **{f"/opt/quaestor-{each}/bin/pip install": "true" for each in "12"},
    "/usr/lib/postgresql/15/bin": str(POSTGRES.parent),
    "$(date +%u)": "1",
    "APP": "/opt/app",
    "WEBHOOK": "http://127.0.0.1:8099/",
    "python3 prune.py": f"{sys.executable} prune.py",
    **INSTALLED,
    **POSTPONED_JOBS,
}
CHAT = f"""
[Service]
ExecStart={CADDY} respond --listen 127.0.0.1:8099
[Install]
WantedBy=multi-user.target
"""
ORDER = "curl -fsS -m 60 -d tea http://127.0.0.1:8080/orders"
"""Its task takes three seconds."""


@pytest.fixture
def machine(tmp_path):
    require_programs("systemd-nspawn", "haproxy", "redis-server", "celery", "alembic", str(CADDY), str(POSTGRES))
    with boot(tmp_path) as booted:
        for name in ("quaestor-1", "quaestor-2"):
            install_example(booted.root / "opt" / name, {"agentDefaults:": "agentDefaults:\n  settleSeconds: 0.2"})
        (booted.root / "usr/local/bin/caddy").symlink_to(CADDY)
        (booted.root / "etc/systemd/system/chat.service").write_text(CHAT)
        booted.systemctl("enable", "--now", "chat")
        yield booted


def follow_on(machine, text, name="shop"):
    """Follow a part of a guide, for the cluster and the user of this name. Return the output of all its commands."""
    user, outputs = name, []
    for step in split_into_steps(text.replace("speech", name)):
        user = [user, *USER.findall(step)][-1]
        with machine.log_in(user) as reader:
            outputs += (output for _, output in follow(step, reader, folder=machine.root / "srv" / name, given=GIVEN))
    return "".join(outputs)


def read_pids(shop):
    """Return the pids of the launcher, and of the members."""
    status = read_status(shop)
    return status["launcher_pid"], {each["member"]: each["pid"] for each in status["members"]}


@contextmanager
def requesting_from_both_proxies(machine):
    with ExitStack() as stack:
        for port in (8080, 8081):
            client = stack.enter_context(machine.log_in("shop"))
            type_in(client, "cd $(mktemp -d)")
            stack.enter_context(repeating(client, f"curl -fsS -m 60 -d tea http://127.0.0.1:{port}/"))
        yield


def test__pool__keeps_its_processes_and_requests_through_an_upgrade__and_returns_after_a_reboot(machine):
    write_app(machine.root / "opt")
    assert "arrived" in follow_on(machine, SETUP, "speech")
    with machine.log_in("speech") as reader, repeating(reader, REQUEST):
        launcher, members = read_pids(reader)
        follow_on(machine, UPGRADE, "speech")
        new_launcher, adopted = read_pids(reader)
        assert new_launcher != launcher
        # Members on demand come and go.
        assert [name for name in ("Front/1", "Front-gateway/1") if adopted[name] != members[name]] == []
        # Both installations are one here, so the gateway's program has no new path.
        type_in(reader, "quaestor restart Front-gateway --rolling")

    machine.reboot()

    follow_on(machine, REHEARSAL, "speech")
    with machine.log_in("speech") as reader:
        assert "hello world" in type_in(reader, REQUEST)


@pytest.mark.before_release
def test__production__upgrade_fails_no_request__and_reboot_cuts_no_task(machine):
    user = read_sections(PRODUCTION, "Install quaestor, and make a user")
    follow_on(machine, user + read_sections(RECIPES, "The web stack") + read_sections(PRODUCTION, "Start at boot"))
    with machine.log_in("shop") as shop:
        type_in(shop, f"{ORDER} --retry 5")
    alerts, pruning = (read_sections(PRODUCTION, heading) for heading in ("Send alerts", "Prune old releases"))
    assert "arrived" in follow_on(machine, alerts + read_sections(RECIPES, "Backups") + pruning)
    home = machine.root / "srv/shop"
    assert {each.name for each in (home / "releases").iterdir()} == {"1", "alerts", "backup"}, "the launcher is in 1"
    assert {each.suffix for each in (home / "shared/backups").iterdir()} == {".rdb", ".backup"}
    assert "(head)" in follow_on(machine, read_sections(RECIPES, "PostgreSQL", "alembic", "Caddy"))

    with machine.log_in("shop") as shop:
        launcher, members = read_pids(shop)
        with requesting_from_both_proxies(machine):
            follow_on(machine, UPGRADE)
            new_launcher, adopted = read_pids(shop)
            assert (new_launcher != launcher, adopted) == (True, members)
            # After this rollback, alembic does not know the database's revision.
            type_in(shop, "cp -r app releases/next && (cd releases/next && ~/shared/venv/bin/alembic revision)")
            type_in(shop, "ln -sfn releases/next current && quaestor apply --yes && quaestor rollback --yes")
        assert json.loads(type_in(shop, ORDER))["order"] == 3, "the first order has survived the restore"

    machine.reboot()

    follow_on(machine, REHEARSAL)
    with machine.log_in("shop") as shop:
        report = type_in(shop, "quaestor run-now Report && quaestor logs Report")
        assert "release caddy: 3 orders, 3 receipts" in report
        assert "received fast shutdown request" in type_in(shop, "quaestor logs Db")
        assert "Can't locate revision" in type_in(shop, "quaestor logs Migrate")
        assert "no record" not in type_in(shop, "quaestor notify")
        assert type_in(shop, f"{sys.executable} prune.py && ls releases").split() == ["caddy", "next"]
        type_in(shop, "echo garbage > shared/postgres/postmaster.pid")

    machine.reboot("--force", "--force")

    follow_on(machine, REHEARSAL)
    with machine.log_in("shop") as shop:
        type_in(shop, ORDER.replace("8080", "8081"))
        # Caddy lacks its file, so the service is still starting at the next reboot, which mends that.
        type_in(shop, "quaestor down --members && mv shared/shop.caddyfile .")
        mend = "L /srv/shop/shared/shop.caddyfile - - - - ../shop.caddyfile"
        (machine.root / "etc/tmpfiles.d/mend.conf").write_text(mend)
        machine.systemctl("restart", "--no-block", "quaestor-shop")
        wait_until(lambda: shop.run("quaestor wait Proxy Worker")[0] == 0, 180, "the site")
        assert machine.systemctl("is-active", "quaestor-shop") == "activating\n"
        type_in(shop, f"{ORDER} --retry 5")

    machine.reboot()

    with machine.log_in("shop") as shop:
        assert "5 orders, 5 receipts" in type_in(shop, "quaestor run-now Report && quaestor logs Report")
