"""What `doctor` and the next start say about a cluster that does not run."""

import pytest
from testbed.waiting import wait_until

pytestmark = pytest.mark.long

APP = "- {agentType: App, executablePath: sleep, commandLineArguments: '1000', probe: none, %s}"


def find_death(cluster):
    answer = cluster.run("doctor", "-c", str(cluster.directory))
    return answer.returncode, "it does not run" in answer.stdout


@pytest.mark.parametrize("keys", ["", "essential: true, intensity: 0"])
def test__cluster_has_died__doctor_reports_it_until_down(cluster, keys):
    cluster.write(APP % keys)
    assert find_death(cluster) == (0, False)
    cluster.launch()
    if keys:
        cluster.run("signal", "KILL", "App")
        cluster.wait_for_end()
    else:
        processes = cluster.relatives()
        for action in ("suspend", "kill"):
            for each in processes:
                getattr(each, action)()
        cluster.launcher.wait(30)
    assert find_death(cluster) == (3, True)
    assert "had died" in cluster.run("down").stderr
    assert find_death(cluster) == (0, False)


def test__member_was_stopped_by_hand__the_next_start_says_that_it_runs(cluster):
    cluster.write(APP % "processCount: 2")
    cluster.launch()
    cluster.run("stop", "App/2").check_returncode()
    cluster.run("down", "--members").check_returncode()
    assert find_death(cluster) == (0, False)
    cluster.wait_for_end()
    cluster.launch()
    assert "this start undoes `quaestor stop` of App/2;" in cluster.output


def test__files_wait_for_apply__each_remedy_says_so(cluster):
    cluster.write(APP % "restart: temporary", cluster_extra="applyChanges: manual")
    cluster.launch()
    cluster.write(APP % "restart: temporary, environmentVariables: {A: b}", cluster_extra="applyChanges: manual")
    cluster.run("signal", "KILL", "App")
    for words in (["doctor"], ["explain", "App/1"], ["start", "App"]):
        wait_until(lambda words=words: "before `quaestor apply`" in str(cluster.run(*words)), what=words[0])
