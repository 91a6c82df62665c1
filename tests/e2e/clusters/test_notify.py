"""`probe: notify` with real sockets, also while processes of quaestor die."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from testbed.cluster import Cluster, is_alive
from testbed.waiting import wait_until

MEMBER = Path(__file__).with_name("notifying_member.py")
NOBODY = 65534


class App:
    """The one member of a cluster, which sends what the test says."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        os.mkfifo(cluster.directory / "orders")
        self.orders = os.open(cluster.directory / "orders", os.O_RDWR)

    def configure(self, keys: str = "", root: Path | str = "") -> None:
        self.cluster.write(
            f"- {{agentType: App, executablePath: {sys.executable}, probe: notify, startupWaitSeconds: 60, "
            f"commandLineArguments: -S {MEMBER} {self.cluster.directory}/orders {root}, {keys}}}"
        )

    def launch(self, keys: str = "", root: Path | str = "") -> int:
        self.configure(keys, root)
        self.cluster.launch(wait_for=None)
        wait_until(self.cluster.status_or_none, what="the cluster")
        return wait_until(lambda: self.cluster.wait_for_member("App/1", "starting")["pid"], what="its process")

    def send(self, *messages: str) -> None:
        log = self.cluster.directory / "log" / self.cluster.name / "App-1.log"
        before = log.read_text().count("\n")
        os.write(self.orders, "".join(f"{each}\n" for each in messages).encode())
        wait_until(lambda: log.read_text().count("\n") >= before + len(messages), what="the messages to be sent")

    def wait_for(self, state: str, reason: str) -> int:
        def find_pid() -> int | None:
            member = self.cluster.wait_for_member("App/1", state)
            return member["pid"] or -1 if reason in member["reason"] else None

        return wait_until(find_pid, what=f"{state}: {reason}")

    def find_standbys(self) -> list[psutil.Process]:
        return [each for each in self.cluster.relatives() if "notify_standby" in " ".join(each.cmdline())]

    def wait_for_standby(self, *, other_than: int = 0) -> psutil.Process:
        """Return the standby as soon as it holds the member's socket, which has a pidfd beside it."""

        def find() -> psutil.Process | None:
            for each in self.find_standbys():
                links = subprocess.run(["ls", "-l", f"/proc/{each.pid}/fd"], capture_output=True, check=False).stdout
                if each.pid != other_than and b"pidfd" in links:
                    return each
            return None

        return wait_until(find, what="the standby")


@pytest.fixture
def app(cluster: Cluster) -> Iterator[App]:
    made = App(cluster)
    yield made
    os.close(made.orders)


def test__messages__set_state_and_reason__and_a_stop_leaves_nothing(app: App) -> None:
    pid = app.launch("restart: transient")
    address = Path(psutil.Process(pid).environ()["NOTIFY_SOCKET"])
    assert address.is_socket()
    app.send("STATUS=loading 3 %")
    app.wait_for("starting", "loading 3 %")
    app.send("READY=1;STATUS=\x1b[2Jaccepting")
    assert app.wait_for("serving", " [2Jaccepting") == pid
    standby = app.wait_for_standby()
    app.send("STOPPING=1")
    app.wait_for("degraded", "it has sent STOPPING=1")
    os.write(app.orders, b"exit\n")
    app.wait_for("stopped", "exited with code 0")
    assert app.cluster.member("App/1")["completed"]
    wait_until(lambda: not psutil.pid_exists(standby.pid), what="the standby to end, and to be reaped")
    wait_until(lambda: not address.exists(), what="the removal of the socket")


@pytest.mark.long
def test__only_main_may_speak__also_while_no_cluster_runs__and_may_name_another(app: App) -> None:
    pid = app.launch("notifyAccess: main, watchdogSeconds: 2")
    app.send("child READY=1", "STATUS=alone")
    app.wait_for("starting", "alone; it has not sent READY=1; notifyAccess is main")
    app.send("WATCHDOG_USEC=600000000;READY=1\0", "MAINPID=1", "hand over")
    child = wait_until(lambda: (found := app.wait_for("serving", "alone")) != pid and found, what="the new process")
    wait_until(lambda: not psutil.pid_exists(pid), what="the first process to be reaped")
    app.wait_for_standby()
    tree = [each for each in app.cluster.processes() if each.pid != child and each not in app.find_standbys()]
    for each in tree:
        each.kill()
    wait_until(lambda: not any(map(is_alive, tree)), what="the end of the tree")
    app.send("child STOPPING=1", "STATUS=still here")
    app.cluster.launch()
    assert app.wait_for("serving", "still here") == child
    state = (app.cluster.directory / "run" / app.cluster.name / "agents" / "App.json").read_text()
    assert ('"watchdog":600.0' in state, app.cluster.member("App/1")["restarts"]) == (True, 0)


@pytest.mark.long
def test__ready__while_no_cluster_runs__is_not_lost__and_blocks_nothing(app: App) -> None:
    pid = app.launch()
    app.wait_for_standby()
    tree = [each for each in app.cluster.processes() if each.pid != pid and each not in app.find_standbys()]
    for each in tree:
        each.kill()
    wait_until(lambda: not any(map(is_alive, tree)), what="the end of the tree")
    # More than any socket holds.
    app.send("READY=1", *(f"STATUS=task {number}" for number in range(1000)))
    app.cluster.launch()
    assert app.wait_for("serving", "task 999") == pid
    app.send("RELOADING=1")
    assert app.wait_for("serving", "reloading: task 999") == pid


@pytest.mark.long
def test__ready_member__whose_state_file_is_lost__is_adopted(app: App) -> None:
    pid = app.launch()
    app.send("READY=1")
    app.wait_for("serving", "")
    app.wait_for_standby()
    app.cluster.stop()
    shutil.rmtree(app.cluster.directory / "run")
    app.cluster.launch()
    assert app.wait_for("serving", "without an entry in the state file") == pid


@pytest.mark.long
def test__standby_and_supervisor__die_in_turn__the_connection_of_the_member_lasts(app: App) -> None:
    pid = app.launch()
    standby = app.wait_for_standby()
    for turn in range(2):
        standby.kill()
        app.send(f"STATUS=without standby {turn}")
        app.wait_for("serving" if turn else "starting", f"without standby {turn}")
        standby = app.wait_for_standby(other_than=standby.pid)
        carrier = app.cluster.actor_pid("agents")
        os.kill(carrier, signal.SIGSTOP)
        app.send(f"READY=1;STATUS=without supervisor {turn}")
        os.kill(carrier, signal.SIGKILL)
        assert app.wait_for("serving", f"without supervisor {turn}") == pid


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can call chroot")
def test__abstract_socket__is_reached_after_chroot__and_outlives_the_supervisor(app: App) -> None:
    pid = app.launch("notifySocket: abstract", root=app.cluster.directory)
    app.send("READY=1")
    assert app.wait_for("serving", "") == pid
    app.wait_for_standby()
    carrier = app.cluster.actor_pid("agents")
    os.kill(carrier, signal.SIGSTOP)
    app.send("STATUS=without supervisor")
    os.kill(carrier, signal.SIGKILL)
    assert app.wait_for("serving", "without supervisor") == pid


@pytest.mark.long
def test__watchdog__is_named_to_the_member__and_a_silent_one_is_killed(app: App) -> None:
    pid = app.launch("watchdogSeconds: 1.5")
    assert psutil.Process(pid).environ()["WATCHDOG_USEC"] == "1500000"
    app.send("READY=1")
    app.wait_for("starting", "it has sent no WATCHDOG=1 for 1.5 s; unhealthy; killed by SIGKILL")
    assert not psutil.pid_exists(pid)


@pytest.mark.long
def test__rolling_restart__waits_for_the_ready_of_the_successor(app: App) -> None:
    notify = shutil.which("systemd-notify") or pytest.skip("systemd-notify is not installed")
    script = f"until test -e go; do sleep 0.05; done; rm go; {notify} --ready --status=pid-$$"
    script += f"; until test -e again-$$; do sleep 0.05; done; {notify} --status=again-$$; exec sleep 600"
    app.cluster.write(
        "- {agentType: App, executablePath: sh, workingDirectory: ., probe: notify, startupWaitSeconds: 60, "
        f"""commandLineArguments: "-c '{script}'"}}"""
    )
    (app.cluster.directory / "go").touch()
    app.cluster.launch()
    old = app.cluster.member("App/1")["pid"]
    assert app.cluster.run("restart", "--rolling", "--no-wait", "App").returncode == 0
    wait_until(lambda: "successor" in app.cluster.run("events", "App").stdout, what="a successor")
    assert app.wait_for("serving", f"pid-{old}") == old
    (app.cluster.directory / "go").touch()
    wait_until(lambda: not psutil.pid_exists(old), what="the end of the old process")
    new = app.cluster.member("App/1")["pid"]
    assert app.wait_for("serving", f"pid-{new}") == new
    # The successor is the member now, and is still heard.
    (app.cluster.directory / f"again-{new}").touch()
    assert app.wait_for("serving", f"again-{new}") == new


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can send as another user")
def test__message_of_another_user__is_ignored(app: App) -> None:
    pid = app.launch()
    address = psutil.Process(pid).environ()["NOTIFY_SOCKET"]
    send = f"socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b'READY=1', b'{address}')"
    subprocess.run([sys.executable, "-c", f"import os, socket; os.setuid({NOBODY}); {send}"], check=True)
    app.send("STATUS=still loading")
    app.wait_for("starting", "still loading")
