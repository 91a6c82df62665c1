"""What `make run` shows, and what it leaves."""

import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection

import psutil
import pytest
from e2e.pool.worker_logs import EXAMPLE
from PIL import Image, ImageStat
from support.sample_ports import BALANCER_PORT, sample_ports
from testbed.cluster import ROOT, Cluster
from testbed.processes import is_alive
from testbed.waiting import PATIENCE_S, wait_until

pytestmark = pytest.mark.long

PAGE_PORT = 5180
ACCOUNT = r"calls: (\d+) done, (\w+) waiting, (\d+) lost"


@pytest.fixture
def demo(tmp_path):
    """Yield the running demo, whose usual ports are taken, as the launcher of a cluster."""
    demo = Cluster(tmp_path, worker_ports=(), balancer_port=0)
    with sample_ports(), ExitStack() as stack, (tmp_path / "launcher.out").open("w") as output:
        for port in (BALANCER_PORT, PAGE_PORT):
            # Or another program has taken it.
            with suppress(OSError):
                stack.enter_context(socket.create_server(("127.0.0.1", port)))
        command = [sys.executable, EXAMPLE / "demo.py"]
        demo.launcher = subprocess.Popen(
            command, cwd=tmp_path, env=demo.environment, stdout=output, stderr=output, process_group=0
        )
        stack.callback(demo.clean_up)
        demo.wait_for_output("calls: ")
        yield demo


def test__demo__kills_a_worker__its_link_and_commands_work__and_ctrl_c_ends_everything(demo):
    demo.wait_for_output("killed by SIGKILL")
    wait_until(lambda: demo.output.count("all 3 members serve") == 2, what="the replacement")

    port, token = re.search(r"http://127.0.0.1:(\d+)/#token=(\w+)", demo.output).groups()
    with closing(HTTPConnection("127.0.0.1", int(port), timeout=PATIENCE_S)) as page:
        page.request("GET", "/v1/status", headers={"Authorization": f"Bearer {token}"})
        assert page.getresponse().status == 200

    status, kill, deploy = re.findall(r"(?m)^  (\S.*)$", demo.output)
    for command in (status, deploy, kill):
        subprocess.run(["sh", "-c", command], cwd=demo.directory, env=demo.environment, timeout=PATIENCE_S, check=True)
    wait_until(lambda: demo.output.count("killed by SIGKILL") == 2, what="the second kill")

    def has_teal(file):
        with Image.open(file) as picture:
            corners = ((x, y) for x in range(0, picture.width, 96) for y in range(0, picture.height, 96))
            colours = (ImageStat.Stat(picture.crop((x, y, x + 96, y + 96))).mean for x, y in corners)
            return any(blue > red for red, _, blue in colours)

    pictures = [next(demo.directory.glob(f"build/*/{place}.png")) for place in ("seahorses", "elephants")]
    wait_until(lambda: all(map(has_teal, pictures)), what="the new colour in both pictures")

    processes = demo.processes()
    cpus = set()
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            cpus.update(process.cpu_affinity())
    assert len(cpus) == 1

    os.killpg(demo.launcher.pid, signal.SIGINT)
    assert demo.wait_for_end() == 0
    assert [each for each in processes if is_alive(each)] == []
    done, waiting, lost = zip(*re.findall(ACCOUNT, demo.output), strict=True)
    assert (int(done[-1]) >= 10, "5" in waiting, lost[-1]) == (True, True, "0")
    assert "Traceback" not in demo.output
    assert re.search(ACCOUNT, (ROOT / "README.md").read_text())


def test__demo_is_killed__its_cluster_and_clients_end(demo):
    processes = demo.processes()
    demo.launcher.kill()
    wait_until(lambda: not any(map(is_alive, processes)), what="all processes to end")
