"""Starts, watches and ends real processes as members."""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import re
import resource
import select
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import psutil
import pytest
from testbed.waiting import wait_until

from quaestor_actors.adapters.members import launching, processes
from quaestor_actors.adapters.members.processes import ProcessExit, WatchedProcess, measure_longest_cpu_wait_s
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.errors import SpawnError


class Nursery:
    """Starts shell scripts as members, and ends them after the test."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.log = folder / "member.log"
        self.started: list[int] = []

    def spawn(self, script: str, *, arguments: str = "", port: int | None = 5161, member: str = "m") -> WatchedProcess:
        path = self.folder / "script"
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o700)
        spec = AgentSpec(agent_type="Worker", executable=str(path), arguments=arguments, environment=(("OWN", "yes"),))
        watched = processes.spawn(
            build_launch_spec(spec, 1), member=member, port=port, environment=dict(os.environ), log_path=self.log
        )
        self.started.append(watched.process.pid)
        return watched

    def end(self) -> None:
        for pid in self.started:
            if psutil.pid_exists(pid):
                os.killpg(pid, signal.SIGKILL)
                os.waitpid(pid, 0)


@pytest.fixture
def nursery(tmp_path: Path) -> Iterator[Nursery]:
    made = Nursery(tmp_path)
    yield made
    made.end()


AS_ROOT = pytest.mark.skipif(os.geteuid() != 0, reason="only root can start processes as somebody else")
FORKS = pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
"""Limits need a fork. Python warns about it if the test runner has threads; a supervisor has none."""
NOBODY = pwd.getpwnam("nobody")
SHELL = AgentSpec(agent_type="Worker", executable="/bin/sh")
SLEEP = AgentSpec(agent_type="Worker", executable="/bin/sleep", arguments="1000")


def ending(watched: WatchedProcess) -> ProcessExit:
    assert processes.wait(watched, timeout_s=10)
    return processes.reap(watched)


def ended(watched: WatchedProcess) -> str:
    return ending(watched).reason


def belongings() -> Counter[str]:
    """Return the open files and the children of this process.

    Descriptors have no part in it: where an earlier test has used gRPC, that moves its own ones at each fork.
    """
    found = Counter(f"child {child.pid}" for child in psutil.Process().children())
    for descriptor in list(Path("/proc/self/fd").iterdir()):
        # The descriptor that read the folder is closed by now.
        with contextlib.suppress(FileNotFoundError):
            found[str(descriptor.readlink())] += 1
    return found


def output_of(spec: AgentSpec, folder: Path, **environment: str) -> list[str]:
    log = folder / "member.log"
    watched = processes.spawn(build_launch_spec(spec, 1), member="m", port=None, environment=environment, log_path=log)
    assert ended(watched) == "exited with code 0", log.read_text()
    return log.read_text().splitlines()


def fault_of(spec: AgentSpec, folder: Path) -> str:
    """Return the message of a start that fails, and check that it leaves nothing behind."""
    before = belongings()
    with pytest.raises(SpawnError) as caught:
        processes.spawn(
            build_launch_spec(spec, 1), member="m", port=None, environment={}, log_path=folder / "member.log"
        )
    # Files of earlier tests in this process may still be closing.
    wait_until(lambda: belongings() <= before, what="nothing to be left behind")
    return str(caught.value)


def test__spawn__has_its_own_session_output_and_environment(nursery: Nursery) -> None:
    watched = nursery.spawn(
        'echo "$1 $2 $OWN $QUAESTOR_MEMBER"; echo trouble >&2', arguments="{Port} 'at {HostName}'", member="me 7"
    )
    assert os.getsid(watched.process.pid) == watched.process.pid
    assert ended(watched) == "exited with code 0"
    assert nursery.log.read_text() == "5161 at localhost yes me 7\ntrouble\n"


def test__spawn__variables_hold_the_members_own_address(tmp_path: Path) -> None:
    own = (("PORT", "{Port}"), ("ADDRESS", "{HostName}:{Port}"), ("FORMAT", "${Port} {level} {port}"))
    spec = replace(SHELL, arguments="""-c 'echo "$PORT $ADDRESS $FORMAT"'""", environment=own)
    log = tmp_path / "member.log"
    assert (
        ended(processes.spawn(build_launch_spec(spec, 1), member="m", port=5161, environment={}, log_path=log))
        == "exited with code 0"
    )
    assert log.read_text() == "5161 localhost:5161 ${Port} {level} {port}\n"


@FORKS
@pytest.mark.parametrize("how", [{}, {"umask": 0o077}, {"rlimits": (("nofile", 64),)}], ids=str)
def test__every_member__is_named_in_its_traces(tmp_path: Path, how: dict[str, Any]) -> None:
    own = (("OTEL_RESOURCE_ATTRIBUTES", "host.name=mine"),)
    arguments = """-c 'echo "$OTEL_SERVICE_NAME $OTEL_RESOURCE_ATTRIBUTES"'"""
    spec = replace(SHELL, arguments=arguments, environment=own, **how)
    mark, log = f"{tmp_path}/shop/agents/Worker.json Worker/1 3 5161", tmp_path / "member.log"
    environment = {"OTEL_RESOURCE_ATTRIBUTES": "host.name=launcher"}
    watched = processes.spawn(build_launch_spec(spec, 1), member=mark, port=5161, environment=environment, log_path=log)
    assert ended(watched) == "exited with code 0"
    instance = r"service\.instance\.id=[-0-9a-f]{36}"
    member = r"quaestor\.member=Worker/1,quaestor\.incarnation=3"
    assert re.fullmatch(rf"Worker host\.name=mine,service\.namespace=shop,{instance},{member}\n", log.read_text())


def test__python_file_without_x_bit__is_run_by_this_python(tmp_path: Path) -> None:
    script = tmp_path / "service.py"
    script.write_text("")
    spec = AgentSpec(agent_type="Worker", executable=str(script), arguments="a 'b c'")
    assert launching.build_command(build_launch_spec(spec, 1), 1) == [sys.executable, str(script), "a", "b c"]
    script.chmod(0o700)
    assert launching.build_command(build_launch_spec(spec, 1), 1)[0] == str(script)


def test__file_that_nobody_may_execute__is_named_with_the_reason(tmp_path: Path) -> None:
    plain = tmp_path / "plain"
    plain.touch(mode=0o600)
    spec = AgentSpec(agent_type="Worker", executable=str(plain))
    with pytest.raises(SpawnError, match=r"^Permission denied: .*/plain;"):
        processes.spawn(build_launch_spec(spec, 1), member="m", port=None, environment={}, log_path=tmp_path / "log")


def test__end__makes_the_descriptor_readable(nursery: Nursery) -> None:
    watched = nursery.spawn("read forever")
    assert ended(watched) == "exited with code 1"
    lasting = nursery.spawn("exec sleep 1000")
    assert not select.select([lasting.pidfd], [], [], 0)[0]
    processes.signal_group(lasting, signal.SIGKILL)
    assert ended(lasting) == "killed by SIGKILL"


@pytest.mark.parametrize(
    ("script", "reason", "code"),
    [
        ("exit 0", "exited with code 0", 0),
        ("exit 42", "exited with code 42", 42),
        ("kill -ABRT $$", "killed by SIGABRT", 134),
        ("kill -40 $$", "killed by signal 40", 168),
    ],
)
def test__ending__has_the_exit_code_or_the_signal(nursery: Nursery, script: str, reason: str, code: int) -> None:
    assert replace(ending(nursery.spawn(script)), peak_bytes=None, cpu_s=None) == ProcessExit(
        reason=reason, normal=code == 0, code=code
    )


def test__reap__ends_what_is_left_of_the_group(nursery: Nursery) -> None:
    watched = nursery.spawn("trap '' TERM; sleep 1000 & echo $!")
    assert processes.wait(watched, timeout_s=10)
    grandchild = int(wait_until(nursery.log.read_text, what="the grandchild's pid"))
    assert psutil.pid_exists(grandchild)
    processes.reap(watched)
    wait_until(lambda: processes.start_ticks(grandchild) is None, what="the grandchild to end")


def test__watch__of_the_same_process_only(nursery: Nursery) -> None:
    watched = nursery.spawn("exec sleep 1000")
    again = processes.watch(watched.process)
    assert again is not None
    processes.forget(again)
    other = ProcessId(pid=watched.process.pid, start_ticks=watched.process.start_ticks + 1)
    assert processes.watch(other) is None
    processes.signal_group(watched, signal.SIGKILL)
    assert processes.wait(watched, timeout_s=10)
    assert processes.watch(watched.process) is None, "a zombie is no live process"
    processes.reap(watched)
    assert processes.watch(watched.process) is None


def test__signal__to_an_ended_group__does_nothing(nursery: Nursery) -> None:
    watched = nursery.spawn("exit 0")
    assert processes.wait(watched, timeout_s=10)
    processes.signal_group(watched, signal.SIGTERM)
    assert ended(watched) == "exited with code 0"


def test__find_tagged__finds_the_session_leader(nursery: Nursery) -> None:
    watched = nursery.spawn("sleep 1000 & wait", member="state Worker/1 3")
    found = wait_until(lambda: processes.find_tagged("state "), what="the member")
    assert found == {watched.process: "Worker/1 3"}
    assert processes.is_tagged(watched.process, "state Worker/1 ")
    assert not processes.is_tagged(watched.process, "state Worker/2 ")
    assert not processes.find_tagged("other ")


def test__find_tagged__of_an_ended_leader__does_not_take_its_child_for_it(nursery: Nursery) -> None:
    watched = nursery.spawn("sleep 1000 & echo $!", member="left Worker/1 3")
    assert processes.wait(watched, timeout_s=10)
    grandchild = int(nursery.log.read_text())
    assert processes.start_ticks(grandchild) is not None
    assert not processes.find_tagged("left ")
    processes.reap(watched)


ADOPTED = """
import json, pathlib, sys
from quaestor_actors.adapters.members import processes
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.spec import AgentSpec
spec = build_launch_spec(AgentSpec(agent_type="Worker", executable="/bin/sh", arguments=sys.argv[1]), 1)
watched = processes.spawn(spec, member="m", port=None, environment={}, log_path=pathlib.Path(sys.argv[2]))
print(json.dumps([watched.process.pid, watched.process.start_ticks]))
"""


def test__adopted_process__has_its_exit_code_if_the_kernel_tells__and_its_group_is_ended(tmp_path: Path) -> None:
    log = tmp_path / "log"
    script = "-c 'sleep 1000 & echo $!; trap \"exit 0\" TERM; wait'"
    command = [sys.executable, "-c", ADOPTED, script, str(log)]
    pid, ticks = json.loads(subprocess.run(command, check=True, capture_output=True, timeout=20).stdout)
    adopted = processes.watch(ProcessId(pid=pid, start_ticks=ticks))
    assert adopted is not None
    grandchild = int(wait_until(lambda: log.exists() and log.read_text(), what="the grandchild's pid"))
    assert processes.start_ticks(grandchild) is not None
    os.kill(pid, signal.SIGTERM)
    known = ProcessExit(reason="exited with code 0", normal=True, code=0)
    is_new_kernel = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) >= (6, 15)
    assert ending(adopted) in {
        known,
        known if is_new_kernel else ProcessExit(reason=processes.UNKNOWN_EXIT_REASON, normal=False),
    }
    wait_until(lambda: processes.start_ticks(grandchild) is None, what="the grandchild to end")


def test__rss__of_live_and_ended_processes(nursery: Nursery) -> None:
    watched = nursery.spawn("exec sleep 1000")
    pid = watched.process.pid
    # A program that has just been started has a page or two.
    wait_until(lambda: 100_000 < (processes.rss_bytes(pid) or 0) < 100_000_000, what="memory")
    processes.signal_group(watched, signal.SIGKILL)
    assert processes.wait(watched, timeout_s=10)
    assert processes.rss_bytes(pid) is None, "a zombie has no memory"
    processes.reap(watched)
    assert processes.rss_bytes(pid) is None


def test__signal_group__takes_any_signal(nursery: Nursery) -> None:
    watched = nursery.spawn("trap 'exit 7' USR1; echo ready; while :; do sleep 1000 & wait; done")
    wait_until(nursery.log.read_text, what="the trap")
    processes.signal_group(watched, signal.SIGUSR1)
    assert ended(watched) == "exited with code 7"


def test__spawn__inherits_no_descriptor_of_ours(nursery: Nursery) -> None:
    reader, writer = os.pipe()
    os.set_inheritable(writer, True)  # noqa: FBT003 - positional only
    launching.prepare_spawning.cache_clear()
    nursery.spawn("exec sleep 1000")
    os.close(writer)
    assert select.select([reader], [], [], 10)[0], "nobody else has the other end"
    os.close(reader)


def test__spawn__many__leaves_no_descriptor(tmp_path: Path) -> None:
    before = belongings()
    for _ in range(20):
        output_of(replace(SLEEP, arguments="0"), tmp_path)
    wait_until(lambda: belongings() <= before, what="nothing to be left behind")


def test__spawn__log_is_private_and_appended_to(tmp_path: Path) -> None:
    spec = AgentSpec(agent_type="Worker", executable="/bin/echo", arguments="line")
    assert output_of(spec, tmp_path) == ["line"]
    assert output_of(spec, tmp_path) == ["line", "line"]
    assert (tmp_path / "member.log").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("descriptor", [0, 1, 2])
def test__spawn__without_standard_descriptors__gives_the_member_its_own(tmp_path: Path, descriptor: int) -> None:
    log = tmp_path / "log"
    code = f"import os\nos.close({descriptor})\n{ADOPTED.replace('print', 'str')}\n"
    code += "processes.wait(watched, timeout_s=9)"
    script = "-c 'echo out; echo err >&2; cat'"
    subprocess.run([sys.executable, "-c", code, script, str(log)], check=True, timeout=20)
    assert log.read_text() == "out\nerr\n"


def test__working_directory_and_umask__are_the_members_own(tmp_path: Path) -> None:
    folder = tmp_path / "own folder"
    folder.mkdir()
    spec = replace(SHELL, arguments="-c 'pwd; umask'")
    own = replace(spec, working_directory=str(folder), umask=0o027)
    assert output_of(own, tmp_path) == [str(folder), "0027"]
    assert output_of(spec, folder)[0] == str(Path.cwd())


@FORKS
def test__rlimits__are_set_before_the_program_starts__soft_and_hard(tmp_path: Path) -> None:
    spec = replace(SHELL, arguments="-c 'ulimit -Sn; ulimit -Hn; ulimit -Sc; ulimit -Hc'")
    own = resource.getrlimit(resource.RLIMIT_NOFILE)
    assert output_of(replace(spec, rlimits=(("nofile", 77), ("core", 0))), tmp_path) == ["77", "77", "0", "0"]
    assert resource.getrlimit(resource.RLIMIT_NOFILE) == own


@AS_ROOT
@FORKS
@pytest.mark.parametrize("rlimits", [(), (("nofile", 99),)], ids=["alone", "with limits"])
@pytest.mark.parametrize("user", ["nobody", str(NOBODY.pw_uid)])
def test__user__with_all_groups_and_no_way_back(
    tmp_path: Path, user: str, rlimits: tuple[tuple[str, int], ...]
) -> None:
    status = replace(
        SHELL, user=user, rlimits=rlimits, arguments="-c 'grep -E \"Uid|Gid|Groups|CapEff\" /proc/self/status'"
    )
    uid, gid, groups, capabilities = output_of(status, tmp_path)
    assert uid.split()[1:] == [str(NOBODY.pw_uid)] * 4
    assert gid.split()[1:] == [str(NOBODY.pw_gid)] * 4
    expected = {str(group) for group in os.getgrouplist("nobody", NOBODY.pw_gid)}
    assert set(groups.split()[1:]) == expected
    assert int(capabilities.split()[1], 16) == 0


@AS_ROOT
def test__user__has_its_variables__unless_the_agent_sets_them(tmp_path: Path) -> None:
    spec = AgentSpec(agent_type="Worker", executable="/usr/bin/env", user="nobody", environment=(("HOME", "/own"),))
    variables = dict(line.split("=", 1) for line in output_of(spec, tmp_path, HOME="/root", USER="root", TERM="dumb"))
    assert variables == {
        "HOME": "/own",
        "USER": "nobody",
        "LOGNAME": "nobody",
        "SHELL": NOBODY.pw_shell,
        "TERM": "dumb",
        "QUAESTOR_MEMBER": "m",
    }


def test__floating_member__has_its_fencing_token(tmp_path: Path) -> None:
    spec = AgentSpec(agent_type="Worker", executable="/usr/bin/env", process_count=1, numbers=(1,), tokens=(42,))
    assert "QUAESTOR_FENCING_TOKEN=42" in output_of(spec, tmp_path)


def test__own_user__needs_no_privilege(tmp_path: Path) -> None:
    own = pwd.getpwuid(os.geteuid())
    spec = AgentSpec(agent_type="Worker", executable="/usr/bin/env", user=own.pw_name)
    assert f"HOME={own.pw_dir}" in output_of(spec, tmp_path, HOME="/elsewhere")


@FORKS
@pytest.mark.parametrize(
    ("change", "sentence"),
    [
        ({"executable": None}, "no executable; set executablePath of agent Worker"),
        ({"executable": "/gone"}, "No such file or directory: /gone; install it"),
        ({"executable": "/etc"}, "Permission denied: /etc; this user must be allowed"),
        ({"arguments": "'"}, "No closing quotation; check the arguments"),
        ({"environment": (("A=B", "C"),)}, "illegal environment variable name; check the arguments and"),
        ({"arguments": "x" * 200_000}, "Argument list too long: /bin/sleep; shorten"),
        ({"working_directory": "/gone"}, "cannot enter the working directory /gone; create it"),
        ({"working_directory": "/etc/passwd"}, "cannot enter the working directory /etc/passwd; create it"),
        ({"working_directory": "/", "executable": "/gone"}, "No such file or directory: /gone"),
        ({"user": "no such user"}, "there is no user 'no such user' on this machine; create it"),
        ({"user": "99999999999999999999"}, "there is no user '99999999999999999999'"),
        ({"user": "nul\0"}, "there is no user"),
        ({"rlimits": (("nofile", 2**62),)}, f"its limit nofile: {2**62} is above the hard limit"),
        ({"rlimits": (("nofile", -1),)}, "its limit nofile: unlimited is above the hard limit"),
        ({"rlimits": (("nofile", 50),), "executable": "/gone"}, "No such file or directory: /gone"),
    ],
)
def test__failed_start__names_the_reason_and_the_remedy(tmp_path: Path, change: dict[str, Any], sentence: str) -> None:
    assert fault_of(replace(SLEEP, **change), tmp_path).startswith(sentence)


@AS_ROOT
def test__program_that_the_user_may_not_execute__is_named(tmp_path: Path) -> None:
    program = tmp_path / "program"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o700)
    spec = AgentSpec(agent_type="Worker", executable=str(program), user="nobody")
    assert f"Permission denied: {program}; nobody must be allowed to execute it" in fault_of(spec, tmp_path)


def test__script_with_no_interpreter_or_a_missing_one__is_named(tmp_path: Path) -> None:
    script = tmp_path / "script"
    script.write_text("echo no first line\n")
    script.chmod(0o700)
    spec = AgentSpec(agent_type="Worker", executable=str(script))
    assert f"Exec format error: {script}; its first line must be `#!`" in fault_of(spec, tmp_path)
    script.write_text("#!/no/such/interpreter\n")
    missing = f"there is no program /no/such/interpreter, which the first line of {script} names; install that program"
    assert fault_of(spec, tmp_path).startswith(missing)


def test__program_that_is_a_dead_link_or_needs_another_loader__is_named(tmp_path: Path) -> None:
    program = tmp_path / "program"
    program.symlink_to("gone")
    spec = AgentSpec(agent_type="Worker", executable=str(program))
    assert f"No such file or directory: {program}; it is a link to a file that does not exist" in fault_of(
        spec, tmp_path
    )
    program.unlink()
    # Programs for Alpine Linux end so on other systems: their loader is musl's.
    built = Path("/bin/sleep").read_bytes()
    loader = re.search(rb"/lib[^\0]*/ld-linux[^\0]*", built)
    assert loader is not None
    program.write_bytes(built.replace(loader[0], b"/gone".ljust(len(loader[0]), b"/"), 1))
    program.chmod(0o700)
    assert f"{program} exists, but its loader or that of its interpreter does not" in fault_of(spec, tmp_path)


def test__log_that_cannot_be_written__is_named(tmp_path: Path) -> None:
    (tmp_path / "member.log").symlink_to("/dev/null")
    assert "cannot write its output: Too many levels of symbolic links: " in fault_of(SLEEP, tmp_path)


BECOME_NOBODY = """
import os, pathlib, sys
from quaestor_actors.adapters.members import processes
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.errors import SpawnError
os.setuid(int(sys.argv[1]))
spec = AgentSpec(agent_type="Worker", executable="/bin/true", user="root")
try:
    launch = build_launch_spec(spec, 1)
    processes.spawn(launch, member="m", port=None, environment={}, log_path=pathlib.Path("/dev/null"))
except SpawnError as error:
    print(error)
"""


@AS_ROOT
def test__another_user__without_being_root__is_refused() -> None:
    command = [sys.executable, "-c", BECOME_NOBODY, str(NOBODY.pw_uid)]
    told = subprocess.run(command, check=True, capture_output=True, text=True, timeout=20).stdout
    assert told == "only root can start members as root; run the cluster as root, or remove `user`\n"


CROWDED_SUPERVISOR = """
import os, resource, sys
from pathlib import Path
from quaestor_actors.adapters.machine import inheritance
from quaestor_actors.adapters.members import processes
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.spec import AgentSpec
resource.setrlimit(resource.RLIMIT_NOFILE, (32, 256))
inheritance.raise_open_file_limit()
for directory in (None, "/", None, "/"):
    for _ in range(32):
        os.dup(0)
    agent = AgentSpec(agent_type="A", executable="/bin/sh", arguments="-c 'ulimit -n'", working_directory=directory)
    child = processes.spawn(build_launch_spec(agent, 1), member="m", port=1, environment={}, log_path=Path(sys.argv[1]))
    processes.wait(child, timeout_s=10)
"""


def test__spawn__with_more_descriptors_than_the_original_limit__members_start_with_that_limit(tmp_path: Path) -> None:
    log = tmp_path / "member.log"
    subprocess.run([sys.executable, "-c", CROWDED_SUPERVISOR, log], stdin=subprocess.DEVNULL, check=True, timeout=60)
    assert log.read_text().split() == ["32"] * 4


def test__two_processes_share_a_processor__each_has_waited_for_it() -> None:
    own = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(own)})
    # The member itself is a shell, which only sleeps.
    command = ["/bin/sh", "-c", f"{sys.executable} -c 'while True: pass'; true"]
    try:
        busy = [subprocess.Popen(command, start_new_session=True) for _ in range(2)]
    finally:
        os.sched_setaffinity(0, own)
    try:
        wait_until(lambda: all(measure_longest_cpu_wait_s(each.pid) > 0.1 for each in busy))
    finally:
        for each in busy:
            os.killpg(each.pid, 9)
            each.wait()


def test__process_that_has_ended__has_not_waited() -> None:
    ended = subprocess.Popen(["/bin/true"], start_new_session=True)
    ended.wait()
    assert measure_longest_cpu_wait_s(ended.pid) == 0.0


def test__zombie_of_another_parent__tells_its_exit_code_on_any_kernel():
    program = "import os, time; print(os.fork() or os._exit(len(os.read(0, 9))), flush=True); time.sleep(60)"
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        adopted = processes.watch_pid(int(parent.stdout.readline()))
        parent.stdin.write(b"ab\n")
        parent.stdin.flush()
        try:
            assert ending(adopted).reason == "exited with code 3"
        finally:
            parent.kill()


def test__share__counts_the_memory_of_forked_processes_once():
    program = (
        "import os; x = b'x' * 40_000_000; os.fork(); os.fork(); os.write(1, b'%d\\n' % os.getpid()); os.read(0, 1)"
    )
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        pids = [int(parent.stdout.readline()) for _ in range(4)]
        assert 40e6 < sum(map(processes.share_bytes, pids)) < 80e6
        assert sum(map(processes.rss_bytes, pids)) > 160e6
