"""`quaestor install-service`: the unit files are valid for systemd, and written safely."""

from __future__ import annotations

import os
import pwd
import re
import shutil
import stat
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from support.other_user import needs_root
from testbed.cluster import QUAESTOR, Cluster, make_cluster

from quaestor_actors.adapters.records.host_versions_file import HOST_VERSIONS_FILE_NAME, save_host_versions
from quaestor_actors.cli.commands.install_service import list_next_steps
from quaestor_actors.core.hosts.list_edit import ListedHost
from quaestor_actors.core.hosts.list_versions import HostVersion
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, StopSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.operations.views.systemd_unit import (
    SystemdService,
    format_directory,
    quote_argument,
    quote_program,
    render_unit_file,
)

VERB = "install-service"
ANALYZE = shutil.which("systemd-analyze")
SYSTEMD = next((path for path in ("/usr/lib/systemd/systemd", "/lib/systemd/systemd") if Path(path).exists()), None)
OTHER_USER = "daemon"
STRANGE = "a b%c$d\"q'z\\x ${HOME} %n ü;#"


@pytest.fixture
def quaestor(tmp_path: Path) -> Cluster:
    """Return a configured cluster that never starts, with a home folder of its own."""
    cluster = make_cluster(tmp_path)
    cluster.environment_extra = {"HOME": str(tmp_path / "home"), "XDG_CONFIG_HOME": ""}
    return cluster


@pytest.fixture
def open_directory() -> Iterator[Path]:
    """Return a directory that every user may read."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        directory.chmod(0o755)
        yield directory


BASE = SystemdService(
    name="quaestor-test",
    spec=ClusterSpec(name="test"),
    program=QUAESTOR,
    subcommand="cluster",
    config_directory=Path("/etc/quaestor"),
    is_user_service=False,
)


def settings(text: str) -> dict[str, str]:
    """Return the assignments of a unit file."""
    return dict(re.findall(r"^(\w+)=(.*)$", text, flags=re.MULTILINE))


def install(cluster: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    return cluster.run(VERB, "-c", str(cluster.directory), *arguments)


@pytest.mark.skipif(ANALYZE is None, reason="systemd-analyze is not installed")
@pytest.mark.parametrize("options", [(), ("--user",), ("--run-as", OTHER_USER)], ids=" ".join)
def test__unit__passes_systemd_analyze(quaestor: Cluster, options: tuple[str, ...]) -> None:
    unit = quaestor.directory / "quaestor-test.service"
    assert install(quaestor, *options, "--output", str(unit)).returncode == 0
    assert ANALYZE is not None
    manager = ["--user"] if "--user" in options else []
    # The generators of the user manager need a runtime directory.
    environ = {**os.environ, "XDG_RUNTIME_DIR": str(quaestor.directory)}
    verdict = subprocess.run(
        [ANALYZE, "verify", "--man=no", *manager, unit],
        env=environ, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert (verdict.returncode, verdict.stderr) == (0, "")


def as_systemd_reads_it(unit: Path) -> str:
    """Return systemd's description of a unit."""
    assert SYSTEMD is not None
    home = unit.parent / "home"
    home.mkdir()
    other = pwd.getpwnam(OTHER_USER)
    as_root = os.geteuid() == 0  # as which systemd refuses to test
    if as_root:
        os.chown(home, other.pw_uid, other.pw_gid)
    environ = {"HOME": str(home), "XDG_RUNTIME_DIR": str(home), "SYSTEMD_UNIT_PATH": f"{unit.parent}:"}
    answer = subprocess.run(
        [SYSTEMD, "--test", "--user", f"--unit={unit.name}"],
        env=environ,
        user=other.pw_uid if as_root else None,
        group=other.pw_gid if as_root else None,
        extra_groups=[] if as_root else None,
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    if answer.returncode != 0:
        pytest.skip(f"systemd --test does not work here: {answer.stderr}")
    return answer.stdout


@pytest.mark.skipif(SYSTEMD is None, reason="systemd is not installed")
def test__strange_paths__reach_systemd_unchanged(open_directory: Path) -> None:
    program = open_directory / "a b%c$d" / "quaestor"
    program.parent.mkdir()
    shutil.copy("/bin/true", program)
    directory = open_directory / (STRANGE + "\\")
    directory.mkdir()
    unit = open_directory / "quaestor-strange.service"
    unit.write_text(render_unit_file(replace(BASE, program=program, config_directory=directory, is_user_service=True)))
    account = as_systemd_reads_it(unit)
    # systemd shows the command quoted for a shell; it replaces `$$` with `$` only at the start.
    shown = re.search(r"^\s*Command Line: (.*/quaestor.*)$", account, flags=re.MULTILINE)
    assert shown is not None
    escaped = str(directory).replace("$", "$$")
    for character in '\\"$':
        escaped = escaped.replace(character, "\\" + character)
    plain_program = str(program).replace("$", "\\$")
    assert shown[1] == f'"{plain_program}" cluster --configDir "{escaped}"'
    assert f"WorkingDirectory: {directory}\n" in account
    assert f"RequiresMountsFor: {directory} (origin-file" in account


@pytest.mark.skipif(SYSTEMD is None, reason="systemd is not installed")
@pytest.mark.parametrize("name", ["a:b", "it's %n ${HOME};#\\"])
def test__strange_cluster_name__reaches_systemd_unchanged(open_directory: Path, name: str) -> None:
    service = replace(BASE, name="quaestor-a:b", spec=ClusterSpec(name=name), program=Path("/bin/true"))
    text = render_unit_file(replace(service, config_directory=open_directory, run_as_user=OTHER_USER))
    unit = open_directory / "quaestor-a:b.service"
    # This test uses a user's own manager, which cannot start a service as another user.
    unit.write_text(text.replace(f"User={OTHER_USER}\n", ""))
    account = as_systemd_reads_it(unit)
    assert f"Description: quaestor cluster {name}\n" in account
    assert "Wants: network-online.target" in account
    for kind, variable in (("Runtime", "QUAESTOR_RUNTIME_DIR=/run"), ("Logs", "QUAESTOR_LOG_DIR=/var/log")):
        assert re.findall(rf"{kind}Directory(?:Symlink)?: (.*)", account) == ["quaestor-a-b"]
        assert f"Environment: {variable}/quaestor-a-b\n" in account


def test__sudo_in_members__comment_names_the_lines_to_remove(quaestor: Cluster) -> None:
    implied = "for any user but root they imply it"
    assert implied not in install(quaestor, "--output", "-").stdout
    assert implied in install(quaestor, "--output", "-", "--user").stdout
    assert implied in install(quaestor, "--output", "-", "--run-as", OTHER_USER).stdout


def test__quoting__is_only_where_needed() -> None:
    assert quote_argument("/etc/quaestor") == "/etc/quaestor"
    assert quote_argument("a b") == '"a b"'
    assert quote_argument("50%") == '"50%%"'
    assert quote_argument("$HOME") == '"$$HOME"'
    assert quote_argument('say "x\\"') == '"say \\"x\\\\\\""'
    assert quote_argument("") == '""'
    assert quote_program("/opt/a$b/quaestor") == "/opt/a$b/quaestor"
    assert format_directory("/opt/a b") == "/opt/a b"
    assert format_directory("/opt/a ") == "/opt/a /"
    with pytest.raises(OperationError, match="quotes or backslashes"):
        quote_program("/opt/it's/quaestor")


def test__unit__keeps_members_alive_and_the_service_going(quaestor: Cluster) -> None:
    answer = install(quaestor, "--output", "-")
    assert answer.returncode == 0
    unit = settings(answer.stdout)
    assert unit["Type"] == "notify"
    assert unit["ExecStart"] == f"{QUAESTOR} cluster --configDir {quaestor.directory}"
    assert unit["KillMode"] == "process"
    assert unit["OOMPolicy"] == "continue"
    assert unit["Restart"] == "on-failure"
    assert unit["RestartPreventExitStatus"] == "2 5"
    assert unit["StartLimitIntervalSec"] == "0"
    # These would hide surviving members from the next start, or devices from members.
    harmful = {"PrivateTmp", "PrivateNetwork", "PrivateUsers", "DynamicUser", "ProtectClock", "DeviceAllow"}
    assert not unit.keys() & harmful
    assert "Next" not in answer.stdout


def test__deadlines__exceed_those_of_the_configuration() -> None:
    worker = AgentSpec(
        agent_type="Worker",
        executable="/bin/w",
        startup_deadline_s=300.0,
        stop=StopSpec(drain_s=60.0, deadline_s=120.5),
    )
    unit = settings(render_unit_file(replace(BASE, spec=ClusterSpec(name="slow", agents=(worker,)))))
    assert int(unit["TimeoutStartSec"]) > 300
    assert int(unit["TimeoutStopSec"]) > 180
    many = tuple(replace(worker, agent_type=f"W{number}") for number in range(300))
    slower = settings(render_unit_file(replace(BASE, spec=ClusterSpec(name="slow", agents=many))))
    assert int(slower["TimeoutStopSec"]) > int(unit["TimeoutStopSec"]), "the tree has to see to each"


def test__members_of_other_users__keep_their_rights() -> None:
    worker = AgentSpec(agent_type="Worker", executable="/bin/w", user="www-data")
    unit = settings(render_unit_file(replace(BASE, spec=ClusterSpec(name="users", agents=(worker,)))))
    assert "NoNewPrivileges" not in unit
    assert settings(render_unit_file(BASE))["NoNewPrivileges"] == "yes"


def test__run_as__folders_survive_a_stop(quaestor: Cluster) -> None:
    unit = settings(install(quaestor, "--run-as", OTHER_USER, "--name", "mine", "--output", "-").stdout)
    assert unit["User"] == OTHER_USER
    assert unit["RuntimeDirectory"] == unit["LogsDirectory"] == "mine"
    assert unit["RuntimeDirectoryPreserve"] == "yes"
    assert unit["Environment"].split() == [
        "QUAESTOR_RUNTIME_DIR=/run/mine",
        "QUAESTOR_LOG_DIR=/var/log/mine",
        f"QUAESTOR_SECRETS_DIR=/var/lib/{unit['StateDirectory']}",
    ]


@needs_root
def test__run_as__checks_with_the_home_and_the_admitted_hosts_of_the_service(open_directory):
    home, uid = open_directory / "home", 54321
    (release := home / "releases" / "1").mkdir(parents=True)
    (home / "current").symlink_to("releases/1")
    (release / "quaestor.cluster.config.yml").write_text(
        "clusterConfig:\n  name: shop\n  cookieFile: ../cookie\n  etcd: true\n"
        "  hosts: {a1: {address: 10.0.0.7}}\nagents: []\n"
    )
    (home / "cookie").write_bytes(os.urandom(32))
    (home / "cookie").chmod(0o600)
    for each in (home, home / "cookie"):
        os.chown(each, uid, uid)
    (open_directory / "passwd").write_text(f"root:x:0:0::/root:/bin/sh\nshop:x:{uid}:{uid}::{home}:/bin/sh\n")
    (logs := open_directory / "log" / "quaestor-shop" / "shop").mkdir(parents=True)
    machine = """
        mount --bind passwd /etc/passwd; mount --bind log /var/log
        ip link set lo up; ip link add eth0 up type veth; ip address add 10.0.0.8/24 dev eth0
        exec "$@"
    """
    command = ["unshare", "--mount", "--net", "sh", "-ec", machine, "-", QUAESTOR, VERB, "-c", home / "current"]
    command += ["--run-as", "shop", "--output", "-"]

    refused = subprocess.run(command, cwd=open_directory, capture_output=True, text=True, check=False)
    assert (refused.returncode, "none of these hosts is this machine" in refused.stderr) == (2, True)
    a2 = HostVersion(name="a2", host=ListedHost(name="a2", address="10.0.0.8"), number=1, is_for_all_hosts=True)
    save_host_versions(logs / HOST_VERSIONS_FILE_NAME, {"a2": a2})
    os.chown(logs / HOST_VERSIONS_FILE_NAME, uid, uid)
    done = subprocess.run(command, cwd=open_directory, capture_output=True, text=True, check=False)
    assert (done.returncode, settings(done.stdout).get("User")) == (0, "shop"), done.stderr


def test__user_service__goes_to_the_folder_of_the_user_manager(quaestor: Cluster) -> None:
    answer = install(quaestor, "--user")
    path = quaestor.directory / "home" / ".config" / "systemd" / "user" / "quaestor-test.service"
    assert answer.returncode == 0
    assert answer.stdout.splitlines()[:4] == [
        f"{path}: written",
        "Next:",
        "  systemctl --user daemon-reload",
        "  systemctl --user enable --now quaestor-test",
    ]
    assert "loginctl enable-linger" in answer.stdout
    assert settings(path.read_text())["WantedBy"] == "default.target"
    assert "User=" not in path.read_text()
    assert stat.S_IMODE(path.stat().st_mode) == 0o644
    assert list(path.parent.iterdir()) == [path]


def test__system_service__goes_to_the_folder_of_systemd() -> None:
    steps = list_next_steps(BASE, Path("/etc/systemd/system/quaestor-test.service"))
    assert steps[:2] == ["systemctl daemon-reload", "systemctl enable --now quaestor-test"]
    copied = list_next_steps(BASE, Path("/tmp/my units/x.service"))  # noqa: S108 - a path in a text, nothing is there
    assert copied[0] == "install -D -m 644 '/tmp/my units/x.service' /etc/systemd/system/quaestor-test.service"


def test__different_file__is_replaced_only_by_force(quaestor: Cluster) -> None:
    unit = quaestor.directory / "x.service"
    unit.write_text("[Unit]\nDescription=precious\n")
    answer = install(quaestor, "--output", str(unit))
    assert answer.returncode == 5
    assert f"{unit} exists and is different" in answer.stderr
    assert "--force" in answer.stderr
    assert "precious" in unit.read_text()
    assert install(quaestor, "--output", str(unit), "--force").returncode == 0
    assert "precious" not in unit.read_text()
    again = install(quaestor, "--output", str(unit))
    assert (again.returncode, again.stdout.splitlines()[0]) == (0, f"{unit}: is up to date")


def test__masked_unit__is_not_replaced_without_force(quaestor: Cluster) -> None:
    unit = quaestor.directory / "x.service"
    unit.symlink_to("/dev/null")
    assert install(quaestor, "--output", str(unit)).returncode == 5
    assert install(quaestor, "--output", str(unit), "--force").returncode == 0
    assert not unit.is_symlink()


@pytest.mark.parametrize("place", ["", "quaestor.cluster.config.yml/x.service"], ids=["folder", "below a file"])
def test__unwritable_folder__is_one_message(quaestor: Cluster, place: str) -> None:
    answer = install(quaestor, "--force", "--output", str(quaestor.directory / place))
    assert answer.returncode == 1
    assert answer.stderr.splitlines()[-1].startswith("quaestor: cannot write ")
    assert "Traceback" not in answer.stderr
    assert not list(quaestor.directory.glob(".*"))


def test__balancer_alone__is_a_service_too(quaestor: Cluster) -> None:
    (quaestor.directory / "quaestor.cluster.config.yml").unlink()
    unit = settings(install(quaestor, "--output", "-").stdout)
    assert unit["ExecStart"].startswith(f"{QUAESTOR} load-balancer --configDir ")


def test__bad_configuration__exits_2_and_writes_nothing(quaestor: Cluster) -> None:
    quaestor.configure(agent_extra="    processCuont: 4\n")
    answer = install(quaestor, "--user")
    assert answer.returncode == 2
    assert "unknown key" in answer.stderr
    assert not (quaestor.directory / "home").exists()


def test__executable__is_searched_with_the_path_of_the_service(quaestor: Cluster) -> None:
    file = quaestor.directory / "quaestor.cluster.config.yml"
    file.write_text(re.sub(r"executablePath: .*", "executablePath: only-here", file.read_text()))
    programs = quaestor.directory / "bin"
    programs.mkdir()
    shutil.copy("/bin/true", programs / "only-here")
    quaestor.environment_extra["PATH"] = f"{programs}:{os.environ['PATH']}"
    assert quaestor.run("check", "-c", str(quaestor.directory)).returncode == 0
    answer = install(quaestor, "--output", "-")
    assert answer.returncode == 2
    assert "only-here" in answer.stderr


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (("--name", "a/b"), "letters, digits"),
        (("--name", "template@"), "letters, digits"),
        (("--run-as", "nobody-of-that-name"), "there is no user nobody-of-that-name"),
        (("--run-as", OTHER_USER, "--user"), "--run-as is for system services"),
    ],
)
def test__wrong_usage__exits_2(quaestor: Cluster, options: tuple[str, ...], words: str) -> None:
    answer = install(quaestor, *options, "--output", "-")
    assert answer.returncode == 2
    assert words in answer.stderr
    assert answer.stdout == ""


def test__folder_that_others_can_change__gives_a_warning(quaestor: Cluster) -> None:
    quaestor.directory.chmod(0o777)
    answer = install(quaestor, "--output", "-")
    assert answer.returncode == 0
    assert "can be changed by others" in answer.stderr
    assert "can be changed" not in install(quaestor, "--user", "--output", "-").stderr


def test__agent_with_a_limit__gets_delegation_in_the_place_of_protected_groups() -> None:
    plain = AgentSpec(agent_type="Worker", executable="/bin/worker")
    without, limited = (
        settings(render_unit_file(replace(BASE, spec=ClusterSpec(name="test", agents=(agent,)))))
        for agent in (plain, replace(plain, cpu_limit=0.5))
    )
    assert without.keys() - limited.keys() == {"ProtectControlGroups"}
    assert limited.keys() - without.keys() == {"Delegate"}
    assert ["subtree_control" in each["ExecStopPost"] for each in (without, limited)] == [False, True]
    assert limited["Delegate"] == "cpu memory"


def test__variables_of_the_shell_in_the_configuration__are_named_without_their_values(quaestor):
    quaestor.configure(agent_extra="    environmentVariables: {A: '{env:REGION}', B: '{env:UNSET:-b}'}")
    quaestor.environment_extra["REGION"] = "far-away"
    answer = install(quaestor, "--output", "-")
    assert "uses REGION of this shell" in answer.stderr
    assert "`systemctl edit quaestor-test`" in answer.stderr
    assert (answer.returncode, "far-away" in answer.stdout + answer.stderr) == (0, False)
