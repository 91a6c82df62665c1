"""Deploys, rollbacks, killed commands and absent hosts: all hosts end on one release, or the difference is reported."""

import shutil
from contextlib import closing, suppress
from random import Random

import pytest
from unit.operations.release_world import Killed, World

from quaestor_actors.actors.messages.configuration import ConfigurationRequest
from quaestor_actors.core.configuration import CLUSTER_FILE, parse_release_name
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.actions import release_rollout
from quaestor_actors.operations.actions.trial import prepare_promotion

with_etcd = pytest.mark.parametrize("world", [True], indirect=True)


@pytest.fixture(params=[True, False], ids=["etcd", "no etcd"])
def world(request, tmp_path):
    """Yield hosts that have gone from v1 to v2."""
    with closing(World(tmp_path, has_etcd=request.param)) as world:
        world.ship("v2")
        world.run("apply")
        yield world


def list_links(world):
    return [str(each.link.readlink()) for each in world.hosts.values()]


def deploy_without_a3(world, name):
    world.hosts["a3"].halt()
    world.ship(name, "a1 a2")
    with pytest.raises(OperationError, match="catch up" if world.etcd else "repeat this"):
        world.run("apply")


@pytest.mark.parametrize("carries", [False, True])
def test__host_lacks_the_release__nothing_changes(world, carries):
    world.ship("v3", "a1 a2")
    world.hosts["a1"].copy("v3", logLevel="debug")
    files = ((CLUSTER_FILE, (world.hosts["a1"].link / CLUSTER_FILE).read_bytes()),) if carries else ()
    with pytest.raises(ConflictError, match=r"a3: it lacks the directory \S+/a3/v3") as refused:
        world.run("apply", files=files)
    assert ("a2: its files in" in str(refused.value)) != carries
    assert (world.running, list_links(world)) == (["v2"] * 3, ["v3", "v2", "v2"])


def test__carried_files__go_only_into_the_new_release(world):
    world.ship("v3")
    world.hosts["a1"].copy("v3", logLevel="debug")
    world.run("apply", files=((CLUSTER_FILE, (world.hosts["a1"].link / CLUSTER_FILE).read_bytes()),))
    written = [file.parent.name for file in world.directory.glob(f"*/v*/{CLUSTER_FILE}") if "debug" in file.read_text()]
    assert world.running == list_links(world) == written == ["v3"] * 3


@pytest.mark.parametrize("failing", ["a1", "a2", "a3"])
def test__deploy_fails__all_go_back__and_only_a_number_goes_further(world, failing):
    world.ship("v3")
    world.hosts[failing].broken.add("v3")
    with pytest.raises(OperationError, match=f"apply on {failing} has failed"):
        world.run("apply")
    assert world.running == ["v2"] * 3
    world.run("rollback")
    assert world.running == ["v2"] * 3
    world.run("rollback", entry=1)
    assert (world.running, world.differences) == (["v1"] * 3, {})


@pytest.mark.parametrize("after", [1, 2])
@pytest.mark.parametrize(
    ("first", "second", "end"), [("apply", "apply", "v3"), ("apply", "rollback", "v2"), ("rollback", "rollback", "v1")]
)
def test__command_is_killed__the_next_one_ends_it(world, after, first, second, end, capsys):
    world.ship("v3")
    with pytest.raises(Killed):
        world.run(first, killed_after=after)
    assert not world.differences
    world.rest()
    assert world.differences
    capsys.readouterr()
    world.run(second)
    assert (world.running, world.differences) == ([end] * 3, {})
    world.run(second)
    assert world.running == [end] * 3
    assert f"all hosts get release {end}@" in capsys.readouterr().err


@pytest.mark.parametrize(("broken", "end"), [(set(), "v3"), ({"v3"}, "v2")])
def test__canary__is_promoted_to_all_or_taken_back(world, broken, end):
    world.ship("v3")
    world.hosts["a3"].broken = broken
    world.hosts["a1"].answer(ConfigurationRequest(request_id="", canary="1"))
    world.rest()
    assert (world.running, world.differences) == (["v3", "v2", "v2"], {})
    with suppress(OperationError):
        world.run("promote")
    assert world.running == [end] * 3


def test__canary_on_another_host__is_promoted_from_here(world):
    world.ship("v3")
    world.hosts["a1"].answer(ConfigurationRequest(request_id="", canary="1"))
    world.rest()
    world.own_host = "a2"
    with pytest.raises(ConflictError, match="the canary runs on a1"):
        prepare_promotion(world)
    world.run("promote")
    assert (world.running, world.differences) == (["v3"] * 3, {})


def test__second_rollback__goes_no_further__and_a_number_does(world):
    world.ship("v3")
    world.run("apply")
    for _ in range(2):
        world.run("rollback", hosts="a1")
        assert world.running[0] == "v2"
    world.hosts["a1"].answer(ConfigurationRequest(request_id="", entry=3))
    assert world.running[0] == "v3"


@pytest.mark.parametrize(
    ("command", "remedy"),
    [("apply", "apply --hosts all --carry` on a1"), ("rollback", "rollback 3 --hosts all` on a1")],
)
def test__one_host_was_changed__the_remedy_does_not_undo_that(world, command, remedy):
    world.ship("v3")
    world.run(command, hosts="a1")
    assert f"; run `quaestor {remedy}" in world.differences["a1"]


def test__deploy_has_failed__the_status_names_the_link(world):
    world.ship("v3")
    (host := world.hosts["a1"]).broken.add("v3")
    with pytest.raises(OperationError):
        world.run("apply")
    assert f"point the link {host.link} at {host.folder / 'v2'}" in host.deploys.trials.view.differs


def test__change_that_cannot_be_recorded__reports_no_success(world):
    (history := next(world.hosts["a1"].folder.rglob("1.json")).parent).chmod(0o777)
    with pytest.raises(OperationError, match="not recorded, so a reboot may undo"):
        world.run("rollback", hosts="a1")
    assert world.running[0] == "v1"
    history.chmod(0o700)
    world.hosts["a1"].deploys.trials.retry_writes()
    world.run("rollback", hosts="a1")


def test__hosts_are_starved__none_is_left_out(world):
    world.ship("v3")
    world.delay_s = 20
    world.run("apply")
    assert world.running == ["v3"] * 3


@pytest.mark.parametrize(("command", "end"), [("apply", "v3"), ("promote", "v3"), ("rollback", "v1")])
@pytest.mark.parametrize(("lost", "during"), [("a2", "a2"), ("a3", "a2"), ("a3", "a3")])
def test__host_is_lost_before_its_change__is_left_out_and_catches_up(world, capsys, command, end, lost, during):
    world.ship("v3")
    if command == "promote":
        world.hosts["a1"].answer(ConfigurationRequest(request_id="", canary="1"))
        world.rest()
    world.on_change[during] = world.hosts[lost].halt
    capsys.readouterr()
    with pytest.raises(OperationError, match=f"^not all hosts .*{'catch up' if world.etcd else 'repeat this'}"):
        world.run(command)
    out, err = capsys.readouterr()
    assert world.running == [end] * 2
    assert [line[:2] for line in out.splitlines() if "in force" in line] == [*world.up]
    assert f"left out: {lost}, which is lost: silent{'; it may have begun the change' * (lost == during)}\n" in err
    if world.etcd:
        assert world.etcd.behind == {lost}
        world.hosts[lost].boot()
        world.rest()
        assert (world.running, world.differences) == ([end] * 3, {})


def test__host_is_lost_and_a_later_one_fails__the_others_go_back(world):
    world.ship("v3")
    world.on_change["a1"] = world.hosts["a2"].halt
    world.hosts["a3"].broken.add("v3")
    with pytest.raises(OperationError, match="apply on a3 has failed") as failed:
        world.run("apply")
    assert "rollback on a2" not in str(failed.value)
    world.hosts["a2"].boot()
    world.rest()
    assert (world.running, world.differences) == (["v2"] * 3, {})


@pytest.mark.parametrize(("broken", "end"), [(set(), "v3"), ({"v3"}, "v2")])
def test__only_the_answer_of_a_host_is_lost__it_ends_on_the_release_of_the_others(world, broken, end):
    world.ship("v3")
    world.unheard, world.hosts["a3"].broken = {"a2"}, broken
    world.on_change["a3"] = world.unheard.clear
    with pytest.raises(OperationError, match="apply on a3 has failed" if broken else "not all hosts"):
        world.run("apply")
    world.rest()
    assert (world.running, world.differences) == ([end] * 3, {})


@pytest.mark.parametrize(("command", "end"), [("apply", "v3"), ("rollback", "v1")])
def test__host_is_lost_after_its_turn__the_command_succeeds(world, capsys, command, end):
    world.ship("v3")
    world.on_change["a3"] = world.hosts["a2"].halt
    world.run(command)
    assert "not checked again: a2, which is lost" in capsys.readouterr().err
    world.hosts["a2"].boot()
    assert (world.running, world.differences) == ([end] * 3, {})


def test__host_boots_after_its_turn__the_deploy_stays(world):
    world.ship("v3")
    world.on_change["a3"] = lambda: (world.hosts["a2"].halt(), world.hosts["a2"].boot())
    world.run("apply")
    assert world.running == ["v3"] * 3


def test__named_host_is_lost_before_its_turn__the_command_ends_there(world):
    world.ship("v3")
    world.on_change["a1"] = world.hosts["a2"].halt
    with pytest.raises(OperationError, match="apply on a2 has failed: silent\na3: not changed; a1: changed"):
        world.run("apply", hosts="a1,a2,a3")
    assert world.running == ["v3", "v2"]


def test__first_host_does_not_answer__no_other_changes(world):
    world.ship("v3")
    world.unheard = {"a1"}
    with pytest.raises(ConflictError, match="apply on a1 has failed: silent"):
        world.run("apply")
    assert world.running[1:] == ["v2"] * 2


def test__earlier_release_is_gone_on_one_host__no_host_goes_back(world):
    shutil.rmtree(world.hosts["a3"].folder / "v1")
    with pytest.raises(ConflictError, match=r"a3: \S+/v1, the release of configuration 1, is gone"):
        world.run("rollback")
    assert world.running == ["v2"] * 3


def test__host_that_was_away__cannot_deploy_its_old_release(world):
    deploy_without_a3(world, "v3")
    world.hosts["a3"].boot()
    world.own_host = "a3"
    with pytest.raises(ConflictError, match="a1 has moved on"):
        world.run("apply")
    assert list(world.differences) == ["a3"]


@with_etcd
@pytest.mark.parametrize("is_rolled_back", [False, True])
def test__later_release_on_one_host__older_files_run_no_migration_there(world, monkeypatch, is_rolled_back):
    monkeypatch.setattr(release_rollout, "_would_run_step", lambda *_: True)
    world.ship("v3")
    world.run("apply", hosts="all" if is_rolled_back else "a1")
    if is_rolled_back:
        world.run("rollback")
    world.own_host = "a2"
    world.ship("v4")
    world.run("apply", hosts="a2")
    assert "--carry` on a2" in world.differences["a2"]
    world.own_host = "a1"
    with pytest.raises(ConflictError, match="a2 has moved on"):
        world.run("apply")
    world.own_host = "a2"
    world.run("apply")
    assert world.running == ["v4"] * 3


def test__host_has_missed_two_releases__goes_back_to_one_that_it_has_never_run(world):
    deploy_without_a3(world, "v3")
    deploy_without_a3(world, "v4")
    world.hosts["a3"].copy("v3")
    world.hosts["a3"].boot()
    world.run("rollback")
    assert (world.running, list_links(world)) == (["v3"] * 3, ["v4", "v4", "v3"])
    assert not world.hosts["a3"].deploys.trials.view.differs


def test__rollback_has_missed_a_host__neither_its_repetition_nor_the_remedy_undoes_it(world):
    world.hosts["a3"].halt()
    for _ in range(2):
        with pytest.raises(OperationError, match="not all hosts"):
            world.run("rollback")
    world.hosts["a3"].boot()
    assert world.differences["a3"].endswith("run `quaestor rollback 3 --hosts all` on a1")
    world.run("rollback", entry=3)
    assert world.running == ["v1"] * 3


def test__new_secrets_that_a_host_has_missed__are_rolled_back_without_the_code(world):
    world.hosts["a3"].halt()
    for each in world.up.values():
        each.environ = {"LEVEL": "debug"}
    with pytest.raises(OperationError, match="repeat this"):
        world.run("apply")
    world.hosts["a3"].boot()
    world.run("rollback")
    assert world.running == ["v2"] * 3
    assert {each.deploys.spec.origin.secrets["LEVEL"] for each in world.up.values()} == {b"info"}


@with_etcd
def test__wanted_release_fails_on_a_returning_host__the_others_keep_it(world):
    deploy_without_a3(world, "v3")
    world.hosts["a3"].boot()
    world.rest()
    assert "it lacks the directory" in world.differences["a3"]
    world.ship("v3")
    world.hosts["a3"].broken.add("v3")
    with pytest.raises(OperationError, match="a3 has failed"):
        world.run("apply")
    assert world.running == ["v3", "v3", "v2"]


@with_etcd
def test__host_that_was_changed_on_purpose__stays_so_even_if_it_is_alone(world):
    world.run("rollback", hosts="a1")
    for each in world.hosts.values():
        each.halt()
    world.hosts["a1"].boot()
    world.rest()
    assert (world.running, list(world.differences)) == (["v1"], ["a1"])


@pytest.mark.parametrize("seed", range(12))
def test__any_history__ends_on_one_release_or_is_reported(world, seed):
    random, names = Random(seed), ["v1", "v2"]
    for _ in range(12):
        world.own_host, other = random.choice([*world.up]), random.choice([*world.hosts.values()])
        before, command = world.running, random.choice(["apply", "apply", "rollback"])
        was_at_one = len({*before}) == 1 and not world.differences
        if command == "apply" and random.random() < 0.8:
            names.append(f"v{len(names) + 1}")
            world.ship(
                names[-1], " ".join(each for each in world.hosts if each == world.own_host or random.random() < 0.9)
            )
            other.broken.update(names[-1:] if random.random() < 0.3 else ())
        try:
            world.run(command, killed_after=random.choice([None, None, None, 1, 2, 3]))
            assert len({*world.running}) == 1
        except ConflictError:
            assert world.running == before
        except OperationError as error:
            if "not all hosts" in str(error):
                assert len({*world.running}) == 1
            elif command == "apply" and was_at_one:
                assert world.running == before
        except Killed:
            pass
        if other.deploys is None:
            other.boot()
        elif len(world.up) > 1 and random.random() < 0.4:
            other.halt()
        world.rest()
        check_at_rest(world)


def check_at_rest(world):
    unreported = {each.release for name, each in world.up.items() if name not in world.differences}
    assert unreported <= {world.etcd.wanted} if world.etcd else len(unreported) == 1
    for name in world.etcd.behind & world.up.keys() if world.etcd else ():
        wanted = parse_release_name(world.etcd.wanted)
        assert wanted in world.hosts[name].broken or "it lacks the directory" in world.differences[name]
