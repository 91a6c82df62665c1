"""Real pools that come and go on one port. unit/gateway/test_routes.py has the variants."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from e2e.pool.test_http import call, cluster, keep_calling, launch  # noqa: F401 - the fixture
from testbed.waiting import wait_until

pytestmark = pytest.mark.long


def configure(cluster, **services):  # noqa: F811 - as above
    """Each service has the keys of its gateway. The server of `Broken` never starts."""
    agents = {
        name: {
            "executablePath": sys.executable,
            "commandLineArguments": "-c 'import time; time.sleep(3)'"
            if name == "Broken"
            else f"server.py {{Port}} {name}",
            "workingDirectory": ".",
            "serviceNames": [name],
            "probe": "http",
            "startupWaitSeconds": 60,
            "settleSeconds": 1,
            "drainSeconds": 1 if name == "B" else 60,
        }
        for name in services
    }
    pools = {
        name: {"queue": True, "requestCapacity": 1, "gateway": {"port": cluster.gateway_port, **keys}}
        for name, keys in services.items()
    }
    configuration = {
        "clusterConfig": {"name": "pool", "applyChanges": "manual"},
        "agents": {**agents, "LoadBalancer": {}},
        "loadBalancerConfig": {"port": cluster.balancer_port, "services": pools},
    }
    (cluster.directory / "quaestor.cluster.config.yml").write_text(json.dumps(configuration))


def test__adding_changing_and_removing_a_service__costs_the_others_no_request(cluster):  # noqa: F811 - as above
    def apply(code=0, **services):
        configure(cluster, **services)
        applied = cluster.run("apply", "--yes")
        assert applied.returncode == code, applied.stdout + applied.stderr
        return {each["member"] for each in cluster.status()["members"] if each["state"] == "serving"}

    def count_waiting(service):
        return next(each["waiting"] for each in cluster.status()["services"] if each["service"] == service)

    configure(cluster, A={})
    launch(cluster)
    with keep_calling(cluster, count=5) as answers:
        assert "A-gateway/1" in apply(1, A={}, Broken={"models": ["b"]})
        assert f"gateway-{cluster.gateway_port}/1" in apply(A={}, B={"models": ["b"]})
        apply(A={}, B={"pathPrefix": "/b", "stripPrefix": True})
        assert call(cluster, "b/0")[1].startswith("B ")
        with ThreadPoolExecutor(2) as threads:
            slow = [threads.submit(call, cluster, "b/600") for _ in range(2)]
            wait_until(lambda: count_waiting("B"), what="a request that waits for B")
            assert "A-gateway/1" in apply(A={})
        assert {each.result()[0] for each in slow} <= {502, 503}
    assert set(answers) == {(200, "A")}
