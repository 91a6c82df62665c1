"""`quaestor exec` with real clusters: what the command gets, how it ends, and what it does in a real terminal."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from e2e.clusters.tmux import TMUX, Tmux, tmux
from support.other_user import needs_root
from testbed.cluster import QUAESTOR, Cluster
from testbed.ports import free_port
from testbed.processes import is_alive
from testbed.waiting import wait_until

from quaestor_actors.config import CLUSTER_FILE

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

DESCRIBE = "id; pwd -P; umask; grep -v locks /proc/$$/limits; env | sort; echo described"
ONLY_OF_MEMBERS = ("QUAESTOR_MEMBER=", "OTEL_", "TERM=")
AS_EACH_USER = pytest.mark.parametrize("user", [None, pytest.param("nobody", marks=needs_root)])


def format_agent(name: str, script: str = "exec sleep 10000", **keys: object) -> str:
    usual = {"executablePath": "sh", "probe": "none", "clusterShutdownAction": "Kill"}
    given = {key: value for key, value in keys.items() if value is not None}
    return f"- {json.dumps({'agentType': name, 'commandLineArguments': f'-c {script!r}', **usual, **given})}\n"


def write_secret(cluster: Cluster, value: str) -> None:
    (cluster.directory / "web.env").touch(0o600)
    (cluster.directory / "web.env").write_text(f"PASSWORD={value}\n")


def run_shell(cluster: Cluster, name: str, script: str) -> str:
    done = cluster.run_process("exec", name, "--", "sh", "-c", script)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.before_release
def test__command__starts_as_members_do_whatever_the_shell_has(cluster: Cluster) -> None:
    user = "nobody" if os.geteuid() == 0 else None
    write_secret(cluster, "correct-horse")
    own = {
        "processCount": 2,
        "ports": [free_port(), free_port()],
        "workingDirectory": "/usr",
        "umask": "027",
        "rlimits": {"nofile": 321},
        "envFile": "web.env",
        "environmentVariables": {"URL": "x:{Port}/{MemberValue}"},
        "memberValues": ["a", "b"],
    }
    script = f"{DESCRIBE}; exec sleep 10000"
    agents = format_agent("Web", script, user=user, **own) + format_agent("Plain", script)
    cluster.write(agents, cluster_extra="applyChanges: manual")
    cluster.prefix = ("sh", "-c", 'cd /var; umask 037; ulimit -Sn 777; ONLY=launcher TERM=old exec "$@"', "sh")
    cluster.launch()
    write_secret(cluster, "not-in-force")
    shell = 'cd /etc; umask 0; ulimit -Sn 555; SHELL_ONLY=1 NOTIFY_SOCKET=@x QUAESTOR_MEMBER=x TERM=mine exec "$@"'
    # This limit is the other tag of a member, whose terminal the operator may use.
    cluster.prefix = ("prlimit", "--locks=12345:", "sh", "-c", shell, "sh")
    for selector, member in (("web/2", "Web/2"), ("Plain", "Plain/1")):
        wait_until(lambda member=member: "described" in cluster.run("logs", member).stdout, what="the description")
        of_member = cluster.run("logs", member, "--lines", "1000").stdout.splitlines()
        of_command = run_shell(cluster, selector, DESCRIBE).splitlines()
        assert ("ONLY=launcher" in of_command, "PASSWORD=correct-horse" in of_command) == (True, member != "Plain/1")
        of_command.remove("TERM=mine")
        assert of_command == [line for line in of_member if not line.startswith(ONLY_OF_MEMBERS)]
    assert run_shell(cluster, "Plain", "echo {Port} {MemberNumber}") == f"{cluster.member('Plain/1')['port']} 1\n"
    assert run_shell(cluster, "Web", "prlimit --locks --noheadings -o SOFT") == "unlimited\n"


def test__exit_codes_pipes_and_refusals(cluster: Cluster) -> None:
    cluster.write(
        format_agent("Web", user="nobody" if os.geteuid() == 0 else None)
        + "- {agentType: Job, executablePath: sh, schedule: manual, environmentVariables: {KIND: job}}\n"
        + "- {agentType: LoadBalancer}\n"
    )
    cluster.launch()
    cluster.run("stop", "Web")
    assert run_shell(cluster, "Job", "echo $KIND") == "job\n"
    for words, code, told in (
        (("Web", "--", "sh", "-c", "exit 42"), 42, ""),
        (("Job", "--", "sh", "-c", "exit 43"), 43, ""),
        (("Web", "--", "sh", "-c", "kill $$"), -signal.SIGTERM, ""),
        (("Web", "--", "sh", "-c", "yes | head -c0"), 0, ""),
        (("Web", "--", "no-such-program"), 127, "it is not in the PATH of Web"),
        (("Web", "--", "/etc/passwd"), 126, "Permission denied"),
        (("Nobody", "--", "true"), 5, "Its agents: Web, Job"),
        (("Web/2", "--", "true"), 5, "Its members: Web/1"),
        (("LoadBalancer", "--", "true"), 5, "runs no program"),
        (("Web", "sh", "-c", "true"), 2, "then `--`"),
    ):
        done = cluster.run_warm("exec", *words)
        assert (done.returncode, told in done.stderr, bool(done.stderr)) == (code, True, bool(told)), done.stderr
    data = os.urandom(300_000)
    command = [QUAESTOR, "exec", "Web", "--", "cat"]
    assert subprocess.run(command, input=data, env=cluster.environment, capture_output=True, check=True).stdout == data


@pytest.mark.before_release
def test__command__outlives_new_supervisors_and_the_cluster(cluster: Cluster) -> None:
    cluster.write(format_agent("Web"))
    cluster.launch()
    command = [QUAESTOR, "exec", "Web", "--", "sleep", "10000"]
    with subprocess.Popen(command, env=cluster.environment, start_new_session=True) as console:
        try:
            wait_until(lambda: psutil.Process(console.pid).name() == "sleep", what="the command")
            os.kill(former := cluster.actor_pid("agents"), signal.SIGKILL)
            wait_until(lambda: cluster.actor_is_replaced("agent/Web", former), what="a new supervisor")
            assert cluster.run("restart", "Web").returncode == 0
            assert cluster.stop() == 0
            assert console.poll() is None
        finally:
            console.kill()


@pytest.mark.before_release
def test__canary__each_member_has_its_own_settings(cluster: Cluster) -> None:
    def write(release: str, **counts: int) -> None:
        variables = {"RELEASE": release}
        agents = (format_agent(name, processCount=n, environmentVariables=variables) for name, n in counts.items())
        cluster.write("".join(agents), cluster_extra="applyChanges: manual")

    write("old", Web=3, Removed=1)
    cluster.launch()
    write("new", Web=2)
    assert cluster.run("apply", "--yes", "--canary", "1").returncode == 0
    releases = [run_shell(cluster, name, "echo $RELEASE") for name in ("Web/1", "Web/2", "Web/3", "Removed")]
    assert releases == ["new\n", "old\n", "old\n", "old\n"]


@pytest.mark.before_release
def test__directory_of_another_cluster__is_refused(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.write(format_agent("Web", environmentVariables={"DB": "running"}))
    cluster.launch()
    (file := tmp_path / "blog" / CLUSTER_FILE).parent.mkdir()
    monkeypatch.chdir(file.parent)
    agents = "agents:\n" + format_agent("Web", environmentVariables={"DB": "blog"})
    for text in ("agents: [", f"clusterConfig: {{name: blog}}\n{agents}"):
        file.write_text(text)
        done = cluster.run_process("exec", "Web", "--", "printenv", "DB")
        assert (done.returncode, done.stdout, "`--cluster test`" in done.stderr) == (5, "", True), done.stderr
    for options, told in ((("--cluster", "test"), "running\n"), (("-c", "."), "blog\n")):
        assert cluster.run_process("exec", "Web", *options, "--", "printenv", "DB").stdout == told
    file.write_text(f"clusterConfig: {{name: test}}\n{agents}")
    assert run_shell(cluster, "Web", "echo $DB") == "running\n"


@pytest.mark.before_release
def test__no_cluster__the_files_are_read(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    write_secret(cluster, "correct-horse")
    cluster.write(format_agent("Web", envFile="web.env") + "- {agentType: Other, executablePath: /not/installed}\n")
    assert cluster.run_process("exec", "Web", "--", "true").returncode == 4
    done = cluster.run_process("exec", "Web", "-c", str(cluster.directory), "--", "printenv", "PASSWORD")
    assert (done.stdout, "does not run: using its files" in done.stderr) == ("correct-horse\n", True)
    monkeypatch.chdir(cluster.directory)
    assert run_shell(cluster, "Web", "echo $PASSWORD") == "correct-horse\n"
    assert cluster.run_process("exec", "Web", "--cluster", "other", "--", "true").returncode == 4
    (cluster.directory / "web.env").unlink()
    done = cluster.run_process("exec", "Web", "--", "true")
    assert (done.returncode, "web.env" in done.stderr) == (1, True)


# In a terminal


@pytest.fixture
def shell(cluster: Cluster, tmp_path: Path, user: str | None) -> Iterator[Tmux]:
    """Yield a window with an interactive bash, in which `x` runs a command as the agent."""
    if TMUX is None:
        pytest.skip("tmux is not installed")
    cluster.write(format_agent("Web", user=user))
    cluster.launch()
    (tmp_path / "rc").write_text(f"PS1='$ '; HISTFILE=; alias x='{QUAESTOR} exec Web --'")
    with tmux(tmp_path, columns=100, environment=cluster.environment) as window:
        window.start("bash", "--rcfile", str(tmp_path / "rc"))
        wait_for_prompt(window)
        yield window


def enter(window: Tmux, line: str, expected: str = "") -> None:
    """Type a line, and wait until a text appears once more."""
    before = window.shown().count(expected)
    window.press(line)
    window.press("Enter")
    if expected:
        window.expect(lambda shown: shown.count(expected) > before, repr(expected))


def kill_stopped_job(window: Tmux, pid_file: Path) -> None:
    """Kill the shell's current job, and wait for the end of its process. bash does not always report that at once."""
    enter(window, f"jobs -p %% > {pid_file}")
    job = psutil.Process(int(wait_until(lambda: pid_file.exists() and pid_file.read_text(), what="the job's pid")))
    enter(window, "kill %%")
    wait_until(lambda: not is_alive(job), what="the end of the job")
    enter(window, 'echo "next pro""mpt"', "next prompt")


def wait_for_prompt(window: Tmux) -> None:
    window.expect(lambda shown: shown.rpartition("\n")[2] == "$", "the prompt")


@AS_EACH_USER
@pytest.mark.before_release
def test__terminal__keys_size_and_job_control_pass_through(shell: Tmux, tmp_path: Path) -> None:
    enter(shell, "before=$(stty -g)")
    enter(shell, """x sh -c 'echo RE"AD"Y; while read a; do echo "got $a $(stty size)"; done'""", "READY")
    enter(shell, "one", "got one 40 100")
    shell.resize(columns=90, lines=30)
    shell.press("C-z")
    shell.expect(lambda shown: "Stopped" in shown, "the suspension")
    enter(shell, "fg", "while read a")
    enter(shell, "two", "got two 30 90")
    shell.press("C-c")
    wait_for_prompt(shell)
    enter(shell, 'echo "code $?"', "code 130")

    # Ctrl+C ends a script, too; a command that only signals itself does not.
    script = f'{QUAESTOR} exec Web -- sh -c "$1"; exit 9'
    enter(shell, f"""bash -c '{script}' - 'echo RE"AD"Y; exec sleep 1000'""", "READY")
    shell.press("C-c")
    wait_for_prompt(shell)
    enter(shell, 'echo "script $?"', "script 130")
    enter(shell, f"""bash -c '{script}' - 'kill -INT $$'; echo "script $?\"""", "script 9")

    enter(shell, """x sh -c 'trap "stty size; exit 7" WINCH; echo RE"AD"Y; while sleep 0.1; do :; done'""", "READY")
    shell.resize(columns=95, lines=35)
    wait_for_prompt(shell)
    enter(shell, 'echo "code $?"', "code 7")
    assert "35 95" in shell.shown()

    # The keyboard belongs to the other end of a pipeline, until the command asks for it.
    enter(shell, """x sh -c 'echo RE"AD"Y; exec yes' | { head -1; read a < /dev/tty; echo "pager $a"; }""", "READY")
    enter(shell, "three", "pager three")
    wait_for_prompt(shell)
    enter(shell, """echo data | x sh -c 'echo RE"AD"Y; read a </dev/tty; echo "$a $(cat)"' | cat""", "READY")
    enter(shell, "four", "four data")
    wait_for_prompt(shell)

    enter(shell, """set -b; x sh -c 'read a; echo "late $a"' &""", "Stopped")
    enter(shell, "fg", "read a; echo")
    enter(shell, "five", "late five")
    wait_for_prompt(shell)
    enter(shell, "x cat &", "Stopped")
    kill_stopped_job(shell, tmp_path / "first")
    enter(shell, """x sh -c 'echo RE"AD"Y; exec sleep 1000' | cat""", "READY")
    shell.press("C-z")
    wait_for_prompt(shell)
    kill_stopped_job(shell, tmp_path / "second")
    enter(shell, 'test "$before" = "$(stty -g)"; echo "same $?"', "same 0")
    assert "Traceback" not in shell.shown()


@needs_root
@pytest.mark.parametrize("user", ["nobody"])
def test__another_user__holds_nothing_of_the_terminal_of_root(shell: Tmux, cluster: Cluster) -> None:
    def find_command() -> psutil.Process | None:
        return next((each for each in cluster.relatives() if each.cmdline() == ["sleep", "777"]), None)

    for redirections, end in (("", signal.SIGTERM), ("</dev/null >/dev/null 2>&1", signal.SIGKILL)):
        enter(shell, f"x sleep 777 7<>/dev/tty {redirections}")
        command = wait_until(find_command, what="the command")
        assert command is not None
        relay = command.parents()[1]
        files = {each.name: str(each.readlink()) for each in Path(f"/proc/{command.pid}/fd").iterdir()}
        assert (command.username(), sorted(files)) == ("nobody", ["0", "1", "2"])
        # psutil knows only the terminals that existed at its first call.
        of_root, of_command = (
            int(Path(f"/proc/{each.pid}/stat").read_text().rpartition(")")[2].split()[4]) for each in (relay, command)
        )
        assert of_root not in {
            0,
            of_command,
            *(Path(f"/proc/{command.pid}/fd/{each}").stat().st_rdev for each in files),
        }
        assert os.getsid(command.pid) != os.getsid(relay.pid)
        relay.send_signal(end)
        wait_until(lambda command=command: not is_alive(command), what="the command's end")
        wait_for_prompt(shell)
