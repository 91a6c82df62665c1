"""A change or a rolling restart ends with a Unix socket that leads to the member."""

import signal

import pytest
from support.simulation import agent

SOCKET = "/srv/web.sock"
NEW = {"environmentVariables": {"VERSION": "2"}}
CAUSES = {
    "change": lambda cluster, web: cluster.apply(web | NEW),
    "rolling restart": lambda cluster, _web: cluster.command("restart Web --rolling --no-wait"),
}


def web(arguments="{Port}", name="Web"):
    return agent(name, count=1, port=None, commandLineArguments=arguments)


def launch(simulate, keys):
    cluster = simulate(keys)
    cluster.listen(cluster.process("Web/1"), SOCKET, file=1)
    return cluster


@pytest.mark.parametrize("cause", CAUSES)
def test__settings_name_the_socket__the_member_stops_first(simulate, cause):
    keys = web("{Port} --bind unix:web.sock")
    cluster = launch(simulate, keys)
    (old := cluster.process("Web/1")).ignores.add(signal.SIGTERM)
    CAUSES[cause](cluster, keys)
    cluster.advance(10)
    assert (len(cluster.started()), cluster.states) == (1, {"Web/1": "stopping"})
    cluster.exit(old)
    cluster.advance(10)
    assert (len(cluster.started()), cluster.states) == (2, {"Web/1": "serving"})


@pytest.mark.parametrize(
    ("new", "effect"),
    [
        (web("{Port} unix:web.sock -v"), "stops first, because socket /srv/web.sock cannot be shared"),
        (web("{Port} unix:web.sock", "Site"), "because Site needs socket /srv/web.sock"),
        (web("{Port} unix:new-web.sock"), "two processes run for a moment"),
    ],
)
def test__plan__announces_the_gap(simulate, new, effect):
    cluster = launch(simulate, web("{Port} unix:web.sock"))
    cluster.configure(new, applyChanges="manual")
    assert effect in " ".join(cluster.run("plan").out.split())


@pytest.mark.parametrize("cause", CAUSES)
@pytest.mark.parametrize(
    ("left", "processes"),
    [
        ({"path": SOCKET, "file": None}, 3),
        ({"path": SOCKET, "file": 2}, 2),
        ({"path": "/srv/private-2/listener", "file": None}, 2),
    ],
    ids=["removed", "kept", "private"],
)
def test__settings_do_not_name_it__the_successor_restarts_if_it_has_lost_it(simulate, cause, left, processes):
    cluster = launch(simulate, web())
    (old := cluster.process("Web/1")).ignores.add(signal.SIGTERM)
    CAUSES[cause](cluster, web())
    cluster.listen(cluster.started()[1], **left)
    cluster.advance(10)
    assert [each["to_replace"] for each in cluster.status()["agents"] if each["agent"] == "Web"] == [["Web/1"]]
    cluster.exit(old)
    cluster.advance(10)
    assert (len(cluster.started()), cluster.states) == (processes, {"Web/1": "serving"})


def test__successor_fails_and_leaves_its_file__the_old_process_restarts(simulate):
    cluster = launch(simulate, web())
    cluster.apply(web() | NEW)
    old, successor = cluster.started()
    cluster.listen(old, SOCKET, file=2)
    cluster.exit(successor, 1)
    cluster.advance(10)
    assert (old.is_alive, cluster.states) == (False, {"Web/1": "serving"})
    assert "VERSION" not in cluster.environment("Web/1")
    assert "its socket /srv/web.sock has gone" in cluster.member("Web/1")["reason"]


def test__control_socket_is_lost__the_successor_stays(simulate):
    cluster = simulate(web())
    cluster.listen(cluster.process("Web/1"), SOCKET, file=1, is_for_control=True)
    cluster.apply(web() | NEW)
    cluster.listen(cluster.started()[1], SOCKET, file=None)
    cluster.advance(10)
    assert (len(cluster.started()), cluster.states) == (2, {"Web/1": "serving"})


@pytest.mark.parametrize(
    ("before", "after", "is_needed"),
    [
        ([web()], [web(name="Site")], True),
        ([web("{Port} web.sock"), web(name="Site")], [web("{Port} web.sock", "Site")], True),
        ([web("{Port} web.sock"), web(name="Site")], [web(), web("{Port} web.sock", "Site")], True),
        ([web(), web("{Port} web.sock", "Site")], [web() | NEW, web("{Port} web.sock", "Site") | NEW], False),
    ],
    ids=["renamed", "taken over", "handed over", "proxy"],
)
def test__socket_moves_to_another_agent__that_waits_for_its_holder(simulate, before, after, is_needed):
    cluster = simulate(*before)
    cluster.listen(holder := cluster.process("Web/1"), SOCKET, file=1)
    holder.ignores.add(signal.SIGTERM)
    count = len(cluster.started("Site/1"))
    cluster.apply(*after)
    cluster.advance(20)
    assert (len(cluster.started("Site/1")) == count) is is_needed
    cluster.exit(holder)
    cluster.advance(20)
    assert (len(cluster.started("Site/1")), cluster.states["Site/1"]) == (count + 1, "serving")
