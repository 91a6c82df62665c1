"""Configuration files that come from another host are replaced as a whole, and stay what they were."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.adapters.records import configuration_files
from quaestor_actors.errors import OperationError


def names_in(folder: Path) -> list[str]:
    return sorted(each.name for each in folder.iterdir())


def test__file_behind_a_link__is_replaced_with_its_mode__and_the_link_stays(tmp_path: Path) -> None:
    release = tmp_path / "release"
    release.mkdir()
    file, link, other = release / "shop.yml", tmp_path / "cluster.yml", tmp_path / "balancer.yml"
    file.write_bytes(b"old")
    file.chmod(0o640)
    link.symlink_to("release/shop.yml")
    configuration_files.write_configuration_files({link: b"new", other: b"added"})
    assert link.is_symlink()
    assert (file.read_bytes(), other.read_bytes()) == (b"new", b"added")
    assert {each.stat().st_mode & 0o777 for each in (file, other)} == {0o640}
    assert names_in(tmp_path) == ["balancer.yml", "cluster.yml", "release"]
    assert names_in(release) == ["shop.yml"]


def test__file_with_the_same_content__is_not_touched(tmp_path: Path) -> None:
    file = tmp_path / "cluster.yml"
    file.write_bytes(b"same")
    before = file.stat()
    configuration_files.write_configuration_files({file: b"same"})
    assert file.stat() == before


def test__one_file_cannot_be_written__no_file_changes(tmp_path: Path) -> None:
    file, other = tmp_path / "cluster.yml", tmp_path / "cluster.yml" / "balancer.yml"
    file.write_bytes(b"old")
    with pytest.raises(OperationError, match=r"balancer\.yml cannot be written: File exists"):
        configuration_files.write_configuration_files({file: b"new", other: b"added"})
    assert file.read_bytes() == b"old"
    assert names_in(tmp_path) == ["cluster.yml"]
