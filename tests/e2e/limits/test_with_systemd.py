"""Limits of members where systemd manages the control groups: in services, scopes and shells."""

from __future__ import annotations

import os
import pwd
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from e2e.limits.limited_site import (
    HAS_SYSTEMD,
    KILLED,
    PATIENCE_S,
    USER,
    Site,
    command_in,
    is_alive,
    needs_cgroup_v2,
    processor_share,
    site_of,
)
from testbed.waiting import wait_until

from quaestor_actors.cli.commands.down import find_systemctl_start_command

pytestmark = [needs_cgroup_v2, pytest.mark.skipif(not HAS_SYSTEMD, reason="needs systemd"), pytest.mark.timeout(1500)]

HOG = "memoryLimitMegabytes: 30"
THIRTY_MB = pytest.approx(30_000_000, abs=65536)
"""The kernel counts whole pages."""
UID = pwd.getpwnam(USER).pw_uid


def run(*command: object) -> str:
    done = subprocess.run([*map(str, command)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


class Service:
    """The unit of `quaestor install-service`, in a folder that is emptied at the next boot."""

    def __init__(self, site: Site, *, per_user: bool) -> None:
        self._site = site
        self._per_user = per_user
        base = f"/run/user/{UID}/systemd/user" if per_user else "/run/systemd/system"
        self.file = Path(base) / f"{site.name}.service"

    def systemctl(self, *arguments: str) -> str:
        return (
            self._site.run("systemctl", "--user", *arguments).strip()
            if self._per_user
            else run("systemctl", *arguments)
        )

    def do(self, verb: str) -> None:
        self.systemctl(verb, self.file.name)

    def install(self) -> None:
        site = self._site
        options = ("--user",) if self._per_user else ("--run-as", site.user)
        target = ("--name", site.name, "--force", "--output", self.file)
        assert "written" in site.quaestor("install-service", *target, *options, as_root=not self._per_user)
        # An emulated processor needs more time, and the cluster's files must not stay on the machine.
        variables = " ".join(f"{name}={value}" for name, value in site.variables.items())
        no_directories = "RuntimeDirectory=\nLogsDirectory=\nStateDirectory=\n"
        more = f"Environment={variables}\nTimeoutStartSec={PATIENCE_S}\n{no_directories}"
        with self.file.open("a") as file:
            file.write(f"[Service]\n{more}WatchdogSec={PATIENCE_S}\nStandardOutput=append:{site.folder}/output\n")
        self.systemctl("daemon-reload")

    @property
    def launcher(self) -> int:
        return int(self.systemctl("show", "--property=MainPID", "--value", self.file.name))


@contextmanager
def service_of(site: Site, *, per_user: bool = False) -> Iterator[Service]:
    service = Service(site, per_user=per_user)
    service.install()
    try:
        service.do("start")
        yield service
    finally:
        sys.stdout.write(f"\n{site.output}")
        service.do("stop")
        service.file.unlink()
        service.systemctl("daemon-reload")


@pytest.fixture
def logged_in() -> Iterator[Site]:
    """Return a cluster of a plain user whose own service manager runs."""
    run("systemctl", "start", f"user@{UID}.service")
    try:
        with site_of(USER) as site:
            site.variables["XDG_RUNTIME_DIR"] = f"/run/user/{UID}"
            yield site
    finally:
        run("systemctl", "stop", f"user@{UID}.service")


def test__service_of_root__enforces_limits_through_changes_restarts_and_a_crash() -> None:
    with site_of("root") as site:
        others = {"Busy": "cpuLimit: 0.25", "Neighbour": HOG, "Free": "restart: permanent"}
        site.configure(Hog=f"{HOG}, user: {USER}", Job=f"{HOG}, schedule: manual", **others)
        with service_of(site) as service:
            [(neighbour, own)], [(_, busy)], [(_, free)] = (
                site.starts(each, 1) for each in ("Neighbour", "Busy", "Free")
            )
            assert free == own.with_name("quaestor-launcher")
            assert find_systemctl_start_command(service.launcher) == f"systemctl start {site.name}"
            # This process is in another group than the service.
            assert site.quaestor("check").splitlines() == [f"{site.folder}/quaestor.cluster.config.yml: ok"]

            share = processor_share(busy)
            sys.stdout.write(f"\na busy loop with cpuLimit 0.25 has got {share:.3f} processors\n")
            assert share == pytest.approx(0.25, abs=0.04)
            site.see_kill("Hog", 1)
            assert "raise `memoryLimitMegabytes` of Hog" in " ".join(site.quaestor("explain", "Hog/1").split())
            site.grow("Job")
            assert KILLED in " ".join(site.quaestor("run-now", "Job").split())
            assert is_alive(neighbour)

            site.configure(Hog=f"{HOG}, user: {USER}", **(others | {"Busy": "cpuLimit: 0.1, maxSurge: 1"}))
            assert "cpuLimit: 0.25 -> 0.1" in site.quaestor("plan")
            site.quaestor("apply", "--yes")
            _, (_, successor) = site.starts("Busy", 2)
            assert (site.folder / "beside").exists()
            wait_until(lambda: not busy.exists(), PATIENCE_S, "the removal of the former group")
            assert processor_share(successor) == pytest.approx(0.1, abs=0.03)

            service.do("restart")
            assert "have no limits until the service starts again" in site.output
            assert "have their limits again" in site.output
            assert int((own / "memory.max").read_text()) == THIRTY_MB

            killed = service.launcher
            os.kill(killed, signal.SIGKILL)
            wait_until(lambda: site.output.count("have their limits again") == 2, PATIENCE_S, "the next launcher")
            service.do("start")
            assert processor_share(successor) == pytest.approx(0.1, abs=0.03)
            assert site.starts("Neighbour", 1) == [(neighbour, own)]
            site.see_kill("Neighbour", 1)
            assert site.limit_findings() == []


@pytest.mark.parametrize("who", ["root", "run as", "per user"])
def test__service_without_delegation__warns__and_the_remedy_works(who: str, request: pytest.FixtureRequest) -> None:
    if who == "per user":
        _follow_remedy_of_service(request.getfixturevalue("logged_in"), per_user=True)
        return
    with site_of("root" if who == "root" else USER) as site:
        _follow_remedy_of_service(site, per_user=False)


def _follow_remedy_of_service(site: Site, *, per_user: bool) -> None:
    site.configure(Hog="restart: permanent")
    with service_of(site, per_user=per_user) as service:
        site.configure(Hog=f"{HOG}, cpuLimit: 2")
        warning = "agents.Hog.memoryLimitMegabytes: members run without this limit: systemd has not delegated"
        checked = site.quaestor("check")
        assert warning in checked
        site.quaestor("apply", "--yes")
        _, (_, group) = site.starts("Hog", 2)
        assert group.name == service.file.name
        assert not any(each.is_dir() for each in group.iterdir())
        assert warning in site.output

        assert command_in(checked, "install-service") == "quaestor install-service --force"
        service.install()
        restart = shlex.split(command_in(checked, "restart"))
        (site.run if per_user else run)(*restart)
        assert "Hog/1 was started without this limit" in site.output
        finding, _ = site.limit_findings()
        site.quaestor(*command_in(finding["remedy"], "restart").split()[1:])
        site.see_kill("Hog", 3)
        # With a member that has a group, the service can start again.
        service.do("restart")
        assert int((site.starts("Hog", 4)[-1][1] / "memory.max").read_text()) == THIRTY_MB


def test__shell_of_a_user__warns__and_the_remedy_works__also_for_the_next_launcher(logged_in: Site) -> None:
    site = logged_in
    site.configure(Hog=HOG)
    checked = site.quaestor("check")
    assert "would run without this limit if started from this shell" in checked
    scope = command_in(checked, "systemd-run").removesuffix("quaestor cluster ...").split()
    try:
        # The command that waits for the start is in the scope, too.
        site.run(*scope, *site.launching, "--detach")
        site.see_kill("Hog", 1)
    finally:
        site.quaestor("down")
    site.launch(*site.as_user, *scope, *site.launching)
    assert site.limit_findings() == []
    pid, group = site.starts("Hog", 2)[-1]
    assert is_alive(pid)
    assert int((group / "memory.max").read_text()) == THIRTY_MB


def test__limit_added_while_the_cluster_runs__moves_only_its_own_processes() -> None:
    with site_of("root") as site:
        site.configure(Free="restart: permanent")
        site.launch("systemd-run", "--scope", "-p", "Delegate=yes", *site.as_user, *site.launching)
        [(free, home)] = site.starts("Free", 1)
        with subprocess.Popen(["sleep", "100000"]) as stranger:
            try:
                (home / "cgroup.procs").write_text(str(stranger.pid))
                site.configure(Free="restart: permanent", Hog=HOG)
                site.quaestor("apply", "--yes")
                assert f"processes that are not the cluster's (sleep, pid {stranger.pid})" in site.output
                assert site.starts("Hog", 1)[0][1] == home
                assert not any(each.is_dir() for each in home.iterdir())
            finally:
                stranger.kill()
        site.configure(Free="restart: permanent", Hog=f"{HOG}, umask: '022'")
        site.quaestor("apply", "--yes")
        site.see_kill("Hog", 2)
        assert str(free) in (home / "quaestor-launcher" / "cgroup.procs").read_text().split()
