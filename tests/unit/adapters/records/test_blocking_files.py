"""Pipes where files should be, and files that answer late: each part goes on, and loses nothing."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import json
import logging
import os
import socket
import subprocess
import sys
import threading
import time
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest
from testbed.waiting import PATIENCE_S, wait_until
from unit.adapters.plain_servers import Probing, command

from quaestor_actors.actors.event_ring import EventRecorder
from quaestor_actors.adapters.alerts import program as alert_program
from quaestor_actors.adapters.connections import tcp
from quaestor_actors.adapters.health import plain_probes
from quaestor_actors.adapters.machine.file_watch import FileChangeDetector, read_file_signature
from quaestor_actors.adapters.members import launching, processes
from quaestor_actors.adapters.members.start_prerequisites import describe_missing_prerequisite
from quaestor_actors.adapters.output.member_output import read_last_lines, read_log_excerpt
from quaestor_actors.adapters.output.output_file import move_output
from quaestor_actors.adapters.output.own_output import make_stream_nonblocking
from quaestor_actors.adapters.output.rotation import LogRotationError, rotate
from quaestor_actors.adapters.output.write_times import WriteTimeRecorder
from quaestor_actors.adapters.records import alert_file, runtime_directory
from quaestor_actors.adapters.records.event_selection import ClusterEventReader
from quaestor_actors.adapters.records.history import ConfigurationHistoryStore
from quaestor_actors.adapters.records.job_file import JobHistoryFile
from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.changes.plan import lacks_nothing_new
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.core.states import ConfigurationOutcome
from quaestor_actors.errors import ConfigError, SpawnError
from quaestor_actors.operations.queries import disks
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.secret_file import ALLOW_ALL_FLAWS_RULES, load_secret


@pytest.fixture(autouse=True)
def _impatient(monkeypatch):
    monkeypatch.setattr(bounded, "is_on_root_disk", lambda _: False)
    bounded.set_max_timeout(0.2)
    yield
    # Its timeouts would make the next tests impatient.
    bounded._reset_after_fork()


@contextmanager
def leased(path: Path):
    """Let each open(2) of a file wait, as for a file server's client that has it; see "Leases" in fcntl(2)."""
    program = (
        "import fcntl, signal, sys; signal.signal(signal.SIGIO, signal.SIG_IGN); file = open(sys.argv[1]); "
        "fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK); print(flush=True); sys.stdin.read()"
    )
    with subprocess.Popen(
        [sys.executable, "-S", "-c", program, path], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        assert holder.stdout.readline()
        yield


@contextmanager
def unresponsive(*subjects):
    """Let this process know that subjects do not answer."""
    back = threading.Event()
    for subject in subjects:
        with pytest.raises(UnresponsiveError):
            bounded.read_with_timeout(subject, back.wait)
    try:
        yield
    finally:
        back.set()
        wait_until(lambda: not bounded.has_hanging_calls())


def spawn(spec: AgentSpec, log: Path):
    return processes.spawn(build_launch_spec(spec, 1), member="test Web/1 1 0", port=None, environment={}, log_path=log)


def test__log_that_is_a_pipe__fails_the_start_by_name_and_blocks_no_reader(tmp_path, monkeypatch):
    monkeypatch.undo()
    os.mkfifo(log := tmp_path / "Web-1.log")
    os.mkfifo(tmp_path / "Web.events")
    with pytest.raises(SpawnError, match=f"{log}; .* nor a pipe without a reader"):
        spawn(AgentSpec(agent_type="Web", executable="/bin/true"), log)
    assert (
        read_log_excerpt(log, since=0),
        read_last_lines(log, 5),
        ClusterEventReader(tmp_path).read_new_events(),
    ) == (
        "",
        [],
        [],
    )
    assert not bounded.has_hanging_calls()


def test__pipes_in_place_of_the_other_files_in_the_log_directory__block_nothing(tmp_path, monkeypatch):
    monkeypatch.undo()
    for name in (".Web-1.log.times", "Web-1.log.new", "Job.runs", "alerts.json", "1.json", "Web-2.log"):
        os.mkfifo(tmp_path / name)
    (log := tmp_path / "Web-1.log").write_text("output\n")
    WriteTimeRecorder(log).record_write(log.stat())
    with pytest.raises(LogRotationError):
        rotate(log, max_bytes=1, files=1, is_in_use=True)
    with log.open() as removed, pytest.raises(OSError, match="No such device"):
        move_output(removed.fileno(), tmp_path / "Web-2.log")
    assert (
        JobHistoryFile(tmp_path, "Job", runtime=tmp_path / "run").load().runs,
        alert_file.load_alerts(tmp_path).receivers,
    ) == (
        (),
        {},
    )
    assert ConfigurationHistoryStore(tmp_path).read().entries == ()
    assert not bounded.has_hanging_calls()


@pytest.mark.parametrize("keys", [{}, {"umask": 0o077}], ids=["posix_spawn", "Popen"])
def test__program_that_cannot_be_opened__is_named_and_does_not_start_later(tmp_path, keys):
    (program := tmp_path / "program").write_text(f"#!/bin/sh\necho > {tmp_path}/started\n")
    program.chmod(0o700)
    spec = AgentSpec(agent_type="Web", executable=str(program), **keys)
    with leased(program):
        before = set(psutil.Process().children())
        with pytest.raises(SpawnError, match=f"^{program} does not answer$"):
            spawn(spec, tmp_path / "log")
        assert describe_missing_prerequisite(spec) == f"{program} does not answer"
        wait_until(lambda: set(psutil.Process().children()) <= before, timeout_s=30, what="the process to end")
    wait_until(lambda: not describe_missing_prerequisite(spec))
    assert not (tmp_path / "started").exists()


def test__name_service_that_does_not_answer__is_named(monkeypatch):
    back, resolve = threading.Event(), socket.getaddrinfo
    monkeypatch.setattr(
        socket, "getaddrinfo", lambda _, *more, **keys: back.wait() and resolve("127.0.0.1", *more, **keys)
    )
    spec = AgentSpec(agent_type="Web", executable="/bin/true", host_name="web.example")
    assert describe_missing_prerequisite(spec) == "the name service for web.example does not answer"
    back.set()
    wait_until(lambda: not describe_missing_prerequisite(spec))


def test__events_whose_write_is_late__arrive_once_and_in_order(tmp_path):
    (path := tmp_path / "Web.events").touch()
    clock = iter(range(0, 10**9, 10))
    outside = SimpleNamespace(clock=lambda: next(clock), boot_clock=time.monotonic, wall_clock=time.time)
    ring = EventRecorder(SimpleNamespace(env=outside, call_at=lambda *_: None, log=logging.getLogger("test")), path)
    events = [
        Event(at=n, kind=EventKind.MEMBER, subject="Web/1", before=None, after=str(n), reason="") for n in range(3)
    ]
    with leased(path):
        ring.write(events[:1])
        ring.write(events[1:2])
    wait_until(lambda: not bounded.has_hanging_calls())
    ring.write(events[2:])
    assert [each.after for each in ClusterEventReader(tmp_path).read_new_events()] == ["0", "1", "2"]


def add(history: ConfigurationHistoryStore, digest: str):
    return history.add_entry(Configuration(files={}, folder="/srv", links={}, digest=digest), by="anna", how="apply")


def test__history__keeps_entries_until_its_directory_answers_and_overwrites_none(tmp_path):
    history = ConfigurationHistoryStore(tmp_path)
    history.record_result(add(history, "first"), ConfigurationOutcome.GOOD)
    with unresponsive(tmp_path):
        second = add(history, "second")
        launched_meanwhile = ConfigurationHistoryStore(tmp_path)
        assert add(launched_meanwhile, "unaware").number == 1
        assert history.write_error == f"{tmp_path} does not answer"
    # A busy disk may need longer than these tests' timeout.
    bounded.set_max_timeout(PATIENCE_S)
    history.write_pending()
    launched_meanwhile.write_pending()
    assert (second.number, second.former, history.write_error) == (2, 1, "")
    assert [each.configuration.digest for each in ConfigurationHistoryStore(tmp_path).read().entries] == [
        "first",
        "second",
    ]


def test__file_that_does_not_answer__counts_as_unchanged_and_hides_no_other_change(tmp_path):
    (tmp_path / "share").mkdir()
    own, shared = tmp_path / "own.yml", tmp_path / "share" / "tls.pem"
    for file in (own, shared):
        file.write_text("1")
    watch, signature = FileChangeDetector([own]), read_file_signature(shared)
    watch.watch_patterns([str(shared)], read_at_ns=time.time_ns() + 10**9)
    watch.reset()
    with unresponsive("the configuration", shared.parent):
        shared.unlink()
        assert read_file_signature(shared) == signature
        with pytest.raises(UnresponsiveError, match=str(shared)):
            load_secret(shared, ALLOW_ALL_FLAWS_RULES)
        assert not any(watch.has_changed() for _ in range(3))
        own.write_text("22")
        assert any(watch.has_changed() for _ in range(3))
    assert any(watch.has_changed() for _ in range(3))


def test__own_output_to_a_pipe_that_nobody_reads__waits_in_memory():
    reading, writing = os.pipe()
    size = fcntl.fcntl(writing, fcntl.F_SETPIPE_SZ, 4096)
    lines = [f"{number:099}\n" for number in range(size // 25)]
    with open(reading) as reader, open(writing, "w") as stream:  # noqa: PTH123 - descriptors
        output = make_stream_nonblocking(stream)
        for line in lines:
            output.write(line)
        assert [reader.readline() for _ in lines] == lines


def test__check_whose_command_cannot_be_opened__is_named_and_delays_no_other(tmp_path, monkeypatch):
    monkeypatch.setattr(plain_probes, "MAX_CONCURRENT_CHECKS", 1)
    monkeypatch.setattr(plain_probes, "MAX_PERMIT_S", 0.05)
    (program := tmp_path / "check").write_text("#!/bin/sh\n")
    program.chmod(0o700)
    with closing(Probing()) as probing, leased(program):
        probing.add(command(str(program), timeout_s=600), key="patient")
        probing.add(command("true"), key="other")
        probing.expect(Health.SERVING, key="other")
        probing.add(command(str(program), timeout_s=0.2))
        assert probing.expect(Health.TIMEOUT).endswith("/check does not answer")


def test__new_probes_of_a_command_that_cannot_be_opened__start_no_further_processes(tmp_path):
    (script := tmp_path / "check").write_text("#!/bin/sh\n")
    script.chmod(0o700)

    def check(timeout_s):
        spec = ProbeSpec(kind=ProbeKind.EXEC, command=str(script))
        target = plain_probes.PlainTarget(probe_spec=spec, host_name="", interval_s=1, timeout_s=timeout_s)
        probe = plain_probes.CommandProbe(target)
        return asyncio.run(probe.run_check(timeout_s=timeout_s))

    with leased(script):
        before = len(psutil.Process().children())
        assert {check(0.2).detail for _ in range(3)} == {f"{script} does not answer"}
        assert len(psutil.Process().children()) <= before + 1
    assert check(20).health is Health.SERVING


def test__start_below_a_path_that_does_not_answer__makes_no_process(tmp_path):
    (tmp_path / "share" / "web").mkdir(parents=True)
    spec = AgentSpec(agent_type="Web", executable="/bin/true", working_directory=str(tmp_path / "share" / "web"))
    with unresponsive(tmp_path / "share"), pytest.raises(SpawnError, match=r"web does not answer$"):
        spawn(spec, tmp_path / "log")


def test__shell__inherits_no_directory_on_another_disk_that_it_does_not_need(monkeypatch):
    monkeypatch.setattr(launching, "is_on_root_disk", lambda path: path == "/srv")
    assert launching.drop_risky_pwd({"PWD": "/mnt", "OLDPWD": "/srv"}, "/") == {"OLDPWD": "/srv"}
    assert launching.drop_risky_pwd({"PWD": "/mnt", "OLDPWD": "/mnt"}, None) == {"PWD": "/mnt"}


def test__unwritten_history__reaches_the_next_launcher(tmp_path):
    (runtime := tmp_path / "run").mkdir()
    history = ConfigurationHistoryStore(folder := tmp_path / "history", runtime=runtime)
    add(history, "first")
    with unresponsive(folder):
        history.record_result(add(history, "second"), ConfigurationOutcome.GOOD)
    successor = ConfigurationHistoryStore(folder, runtime=runtime)
    assert successor.read().entry_in_force.configuration.digest == "second"
    successor.write_pending()
    assert ConfigurationHistoryStore(folder).read().last_good_entry.number == 2
    assert not list(runtime.iterdir())


def test__name_that_was_found__is_used_while_the_name_service_does_not_answer(monkeypatch):
    back, resolve, lookups = threading.Event(), socket.getaddrinfo, []

    def fail(*_, **__):
        lookups.append(back.wait())
        raise socket.gaierror(socket.EAI_AGAIN if len(lookups) == 1 else socket.EAI_NONAME, "no answer")

    def find():
        return asyncio.run(tcp.resolve_host_name("known.example"))

    monkeypatch.setattr(socket, "getaddrinfo", lambda _, *more, **keys: resolve("127.0.0.1", *more, **keys))
    found = find()
    monkeypatch.setattr(socket, "getaddrinfo", fail)
    assert find() == find() == found == [(socket.AF_INET, "127.0.0.1")]
    back.set()
    tcp._names["known.example"]._lookup.result(timeout=20)
    assert lookups == [True]
    monkeypatch.setattr(tcp, "_LOOKUP_WAIT_S", 20)
    with pytest.raises(socket.gaierror):
        find()


def test__included_files_whose_server_is_gone__are_not_taken_for_removed(tmp_path, monkeypatch):
    def fail(path):
        if "share" in path:
            raise OSError(errno.ENOTCONN, "Transport endpoint is not connected", path)

    (tmp_path / CLUSTER_FILE).write_text("clusterConfig: {name: c}\ninclude: share/*.yml\nagents: []\n")
    assert not load_cluster(tmp_path, environ={}).spec.agents
    monkeypatch.setattr(os, "statvfs", fail)
    with pytest.raises(ConfigError, match=f"{tmp_path}/share does not answer"):
        load_cluster(tmp_path, environ={})


def test__tokens_and_many_directories_that_do_not_answer__prevent_no_change(tmp_path):
    (share := tmp_path / "share").mkdir()
    (share / "tokens").touch(mode=0o600)
    (share / "tokens").write_text(f"tests read {'t' * 32}\n")
    agents = {f"A{n}": {"executablePath": "true", "probe": "none", "workingDirectory": "share"} for n in range(120)}
    settings = {"name": "c", "api": {"port": 8000, "tokensFile": "share/tokens"}}
    (tmp_path / CLUSTER_FILE).write_text(json.dumps({"clusterConfig": settings, "agents": agents}))
    running = load_cluster(tmp_path, environ={}).spec
    with unresponsive(share), pytest.raises(ConfigError, match="tokens does not answer") as raised:
        load_cluster(tmp_path, environ={})
    assert lacks_nothing_new(running, raised.value.spec)


def test__alert_program__leaves_a_current_directory_that_does_not_answer(tmp_path, monkeypatch):
    def fail(path):
        raise UnresponsiveError(path)

    monkeypatch.chdir(tmp_path)
    assert alert_program._choose_working_directory() is None
    monkeypatch.setattr(alert_program.remote_disks, "require_responsive_disk", fail)
    assert alert_program._choose_working_directory() == "/"


def test__command__does_not_write_to_logs_on_another_disk_but_shows_the_launchers_error(tmp_path, monkeypatch):
    (tmp_path / runtime_directory.LOG_DIRECTORY_ERROR_FILE_NAME).write_text("nothing can be written")
    tried = []
    monkeypatch.setattr(runtime_directory, "find_log_directory", lambda *_: tmp_path / "logs")
    monkeypatch.setattr(runtime_directory, "find_launcher_pid", lambda _: 1)
    monkeypatch.setattr(disks, "is_on_root_disk", lambda _: False)
    monkeypatch.setattr(disks, "list_write_errors", lambda directories: tried.extend(directories) or [])
    assert (disks.find_disk_errors(tmp_path), tried) == (["nothing can be written"], [tmp_path])
