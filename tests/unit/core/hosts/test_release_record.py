"""The record of a cluster's releases."""

from quaestor_actors.core.hosts.grants import FinishedDeploy, HostRelease
from quaestor_actors.core.hosts.releases import ReleaseRecord, declare_release, parse_release_record

STORED = '{"number":2,"releases":["v1","v2"],"is_rollback":false,"running":{"a1":"v2","a2":"v2"},"behind":["a3"]}'


def declare(record, release, deploy=None):
    own = HostRelease(release=release, deploy=deploy)
    return declare_release(record, "a1", own, listed={"a1", "a2", "a3"}, online={"a1", "a2"})


def test__host_of_0_3_0__is_behind_until_a_deploy_has_reached_it():
    record = declare(parse_release_record(STORED), "v2")
    assert record.behind == {"a3"}
    assert declare(record, "v2", FinishedDeploy(number=2, release="v2")).behind == set()


def test__deploy_that_another_has_overtaken__changes_nothing():
    record = parse_release_record(STORED)
    wanted = [declare(record, "v3", FinishedDeploy(number=number, release="v3")).wanted for number in (1, 2)]
    assert wanted == ["v2", "v3"]


def test__deploy_after_a_rollback__is_no_rollback():
    record, flags = parse_release_record(STORED), []
    for release, is_rollback in [("v1", True), ("v1", False), ("v3", False), ("v1", True), ("v4", False)]:
        deploy = FinishedDeploy(number=record.number, release=release, is_rollback=is_rollback)
        record = declare(record, release, deploy)
        flags.append(record.is_rollback)
    assert flags == [True, True, False, True, False]


def test__host_with_files_of_its_own__is_not_behind_the_first_release():
    record = declare(ReleaseRecord(running={"a2": "v1", "a3": "own"}), "v1")
    assert (record.wanted, record.behind, record.differing_hosts) == ("v1", set(), {"a3"})


def test__damaged_record__is_an_empty_one():
    assert {parse_release_record(text).number for text in ("", "[]", STORED[:-1])} == {0}


def test__admitted_host_that_has_not_joined__does_not_keep_the_old_list_wanted():
    record, own = ReleaseRecord(releases=("alone",)), HostRelease(release="both")
    assert declare_release(record, "a1", own, listed={"a1", "a2"}, online={"a1"}, unseen={"a2"}).wanted == "both"
