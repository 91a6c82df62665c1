"""`quaestor top` in a terminal, with the members of two hosts."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest
from e2e.clusters.tmux import tmux
from testbed.cluster import QUAESTOR
from testbed.host_cluster import make_hosts, start_hosts


@pytest.mark.long
def test__member_of_another_host__is_read_and_commanded(tmp_path: Path) -> None:
    hosts = make_hosts(tmp_path, addresses=("127.0.0.1", "127.0.0.2"))
    first, second = hosts
    try:
        start_hosts(hosts)
        with tmux(tmp_path, columns=80, lines=24, environment=first.environment) as window:
            window.start(str(QUAESTOR), "top", "-n", "0.5")
            window.expect(lambda text: text.count("serving") == 5, "the summary, and the members of both hosts")
            # Members that serve and take no processor time are in the order of their names and hosts.
            window.press("End")
            window.press("Enter")
            window.expect(lambda text: text.count("here is pid") == 1 and "Sleeper/2@a2" in text, "its log")
            window.press("r")
            window.expect(lambda text: "restart Sleeper/2@a2? y: yes" in text, "the question")
            window.press("y")
            window.expect(lambda text: "restart Sleeper/2@a2: serving" in text, "the outcome")
            window.expect(lambda text: text.count("here is pid") == 2, "the line of the next process")
            root = next(
                each["pid"]
                for each in second.status()["actors"]
                if (each["cluster_host"], each["name"]) == ("a2", "root")
            )
            os.kill(root, signal.SIGSTOP)
            try:
                window.expect(lambda text: "the host a2 does not answer" in text, "why there are no more lines")
                window.press("s")
                window.expect(lambda text: "stop Sleeper/2@a2? y: yes" in text, "the question")
                window.press("y")
                window.expect(lambda text: "nothing was done, as it is on a2" in text, "the outcome")
            finally:
                os.kill(root, signal.SIGCONT)
            window.press("q")
            window.expect(lambda text: text.count("serving") == 5, "that both hosts answer again")
            window.press("q")
            assert window.end() == 0
    finally:
        for host in hosts:
            host.clean_up()
