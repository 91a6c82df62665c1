"""Parts that this machine lacks are faults of `quaestor check`, and warnings when a cluster starts without them."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.config.checks.this_host import OwnHostError, identify_this_host
from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.errors import ConfigError
from quaestor_actors.operations.exit_codes import ExitCode, choose_exit_code

LATE = """
clusterConfig:
  name: late
  caCertificateFile: disk/ca.pem
  actors: {Guard: {class: "gone_of_a_test:Guard"}}
agents:
  - agentType: Program
    executablePath: disk/run
  - agentType: Found
    executablePath: only-in-path
  - agentType: Around
    executablePath: /bin/sleep
    workingDirectory: disk
    user: from-ldap
  - agentType: Secure
    executablePath: /bin/sleep
    useTLS: true
    clientCertificate: disk/own.pem
  - agentType: KeyValueStore
    processCount: 0
    storeUser: me
    storePasswordFile: disk/password
"""
ABSENT = {
    "clusterConfig.caCertificateFile": "there is no file",
    "clusterConfig.actors.Guard.class": "there is no module",
    "agents[0].executablePath": "no such program",
    "agents[1].executablePath": "no such program",
    "agents[2].workingDirectory": "there is no directory",
    "agents[2].user": "there is no user",
    "agents[3].clientCertificate": "there is no file",
    "agents[4].storePasswordFile": "there is no file",
}

HOSTS = """
clusterConfig:
  name: late
  cookieFile: disk/cookie
  hosts: {a1: {address: 127.0.0.1}, a2: {address: 127.0.0.1, adminPort: 7072}}
agents: []
"""


def load(
    folder: Path, text: str, *, host: str | None = None, is_tolerant: bool = True
) -> tuple[ClusterSpec, list[str]]:
    (folder / CLUSTER_FILE).write_text(text)
    loaded = load_cluster(folder, environ={"PATH": f"{folder}/bin:/usr/bin"}, host=host, is_tolerant=is_tolerant)
    return loaded.spec, list(loaded.warnings)


def test__missing_parts__are_faults_of_a_check_and_warnings_of_a_start(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as caught:
        load(tmp_path, LATE, is_tolerant=False)
    assert {fault.path for fault in caught.value.faults} == ABSENT.keys()
    assert not caught.value.may_pass, "a check reports it as a fault"

    spec, warnings = load(tmp_path, LATE)
    assert len(warnings) == len(ABSENT)
    for path, message in ABSENT.items():
        assert any(f": {path}: {message}" in each and "the rest runs" in each for each in warnings)
    program, found = spec.agents[:2]
    assert program.executable == f"{tmp_path}/disk/run"
    assert found.places[-2:] == (f"{tmp_path}/bin/only-in-path", "/usr/bin/only-in-path")
    assert found.executable == found.places[0] == f"{tmp_path}/only-in-path"


def test__missing_cookie__stops_a_start__which_may_succeed_later(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="there is no file") as caught:
        load(tmp_path, HOSTS, host="a1")
    assert caught.value.may_pass


@pytest.mark.parametrize("addresses", [(), ("10.0.0.8",), ("fd00::8",)])
@pytest.mark.parametrize("local", [(), ("127.0.0.1",), ("127.0.0.1", "192.168.1.5")])
@pytest.mark.parametrize("chosen", [None, "node"])
def test__missing_own_address__may_pass_whatever_others_the_machine_has(
    addresses: tuple[str, ...], local: tuple[str, ...], chosen: str | None
) -> None:
    with pytest.raises(OwnHostError) as caught:
        identify_this_host({"node": addresses}, chosen_host=chosen, local_ips=local)
    assert caught.value.may_be_temporary


@pytest.mark.parametrize(
    ("name", "address", "chosen", "may_pass"),
    [
        ("node", "127.0.0.2", None, True),
        ("localhost", "127.0.0.1", None, False),
        ("127.0.0.2", "127.0.0.2", None, False),
        ("::", "::", "::", False),
        ("node", "10.0.0.7", "typo", False),
    ],
)
def test__unusable_own_host__may_pass_only_if_the_machine_is_the_cause(
    *, name: str, address: str, chosen: str | None, may_pass: bool
) -> None:
    with pytest.raises(OwnHostError) as caught:
        identify_this_host({name: (address,), "other": ("10.0.0.8",)}, chosen_host=chosen, local_ips=("10.0.0.7",))
    assert caught.value.may_be_temporary is may_pass


NOTIFY = "notify: {ops: {program: /bin/true, agents: [Db]}}"
STEP = "Step: {executablePath: /bin/true, restart: transient, maxRunSeconds: 5}"


@pytest.mark.parametrize(
    ("include", "cluster", "agent", "code"),
    [
        ("disk/db.yml", "", "", ExitCode.FAILED),
        ("link.yml", "", "", ExitCode.FAILED),
        ("link.yml", NOTIFY, "", ExitCode.FAILED),
        ("disk/*.yml", NOTIFY, "", ExitCode.FAILED),
        ("disk/*.yml", "", STEP, ExitCode.FAILED),
        ("disk/*.yml", "", "Web: {executablePath: /bin/true, dependsOn: {Db: serving}}", ExitCode.FAILED),
        ("empty.yml", "", "Web: {executablePath: disk/web.exe}", ExitCode.FAILED),
        ("empty.yml", NOTIFY, "", ExitCode.USAGE),
        ("empty.yml", "", STEP, ExitCode.USAGE),
        ("disk/db.yml", "nmae: typo", "", ExitCode.USAGE),
        ("loop.yml", "", "", ExitCode.USAGE),
    ],
)
def test__file_on_a_late_disk__and_what_follows_from_it__may_pass(
    tmp_path: Path, include: str, cluster: str, agent: str, code: ExitCode
) -> None:
    (tmp_path / "link.yml").symlink_to("disk/db.yml")
    (tmp_path / "loop.yml").symlink_to("loop.yml")
    (tmp_path / "empty.yml").touch()
    text = f"clusterConfig: {{name: late, {cluster}}}\ninclude: {include}\nagents: {{{agent}}}\n"
    for is_tolerant, expected in ((True, code), (False, ExitCode.USAGE)):
        with pytest.raises(ConfigError) as caught:
            load(tmp_path, text, is_tolerant=is_tolerant)
        assert choose_exit_code(caught.value) is expected


def test__working_directory_behind_a_link_without_a_target__is_awaited(tmp_path: Path) -> None:
    (tmp_path / "current").symlink_to("disk/release")
    agents = "agents: {Web: {executablePath: /bin/true, workingDirectory: current}}"
    _, (warning,) = load(tmp_path, f"clusterConfig: {{name: late}}\n{agents}")
    assert "there is no directory" in warning


PLACE = PlaceInFile(line=3, column=5, key_path="agents[0].executablePath")


def test__lack__is_a_fault__or_a_warning_if_the_rest_may_run() -> None:
    strict, tolerant = ConfigReport(file="a.yml"), ConfigReport(file="a.yml", is_tolerant=True)
    for report in (strict, tolerant):
        report.add_lack(PLACE, "no such program")
    assert [str(fault) for fault in strict.list_sorted_errors()] == [
        "a.yml:3:5: agents[0].executablePath: no such program"
    ]
    assert not tolerant.errors
    assert tolerant.list_warnings() == (
        "a.yml:3:5: agents[0].executablePath: no such program; everything that needs it waits, and the rest runs",
    )


@pytest.mark.parametrize(
    ("is_tolerant", "others", "code"),
    [(True, 0, ExitCode.FAILED), (True, 1, ExitCode.USAGE), (False, 0, ExitCode.USAGE)],
)
def test__fault_that_may_pass__alone__allows_a_restart(*, is_tolerant: bool, others: int, code: ExitCode) -> None:
    report = ConfigReport(file="a.yml", is_tolerant=is_tolerant)
    report.add_error(PLACE, "there is no cookie", may_be_temporary=True)
    for _ in range(others):
        report.add_error(PLACE, "unknown key")
    assert choose_exit_code(ConfigError(report.list_sorted_errors())) is code
