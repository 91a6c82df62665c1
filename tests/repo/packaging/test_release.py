"""The description and the checks of `make release`. test_wheel.py runs it as a whole."""

from __future__ import annotations

import sys
import tomllib
from pathlib import Path

import pytest
import release
from release import ReleaseError, Repository
from support.project_files import git
from testbed.cluster import ROOT

from quaestor_actors.adapters.machine.package_version import VERSION

GITHUB = Repository("https://github.example/team/name", "v1.2.3", is_gitlab=False)
GITLAB = Repository("https://gitlab.example/team/group/name", "v1.2.3", is_gitlab=True)
BLOB, RAW = f"{GITHUB.url}/blob/v1.2.3", f"{GITHUB.url}/raw/v1.2.3"


@pytest.mark.parametrize(
    ("remote", "expected"),
    [
        ("https://git.example/team/name", "https://git.example/team/name"),
        ("https://user:secret@git.example:8443/team/name.git/", "https://git.example:8443/team/name"),
        ("git@git.example:team/group/name.git", "https://git.example/team/group/name"),
        ("ssh://git@git.example:2222/team/name.git", "https://git.example/team/name"),
        ("alias:team/name.git", None),
        ("/srv/name.git", None),
        ("../name", None),
        ("file:///srv/name.git", None),
        ("https://git.example", None),
        ("https://git.example:port/team/name", None),
        ("", None),
    ],
)
def test__remote__gives_the_web_address(remote: str, expected: str | None) -> None:
    assert release.web_address(remote) == expected


def test__version__is_the_same_in_the_code_and_in_the_metadata() -> None:
    pyproject = tomllib.loads((ROOT / "pyproject.toml").read_text())
    assert pyproject["project"]["version"] == VERSION


def test__console_scripts__have_the_original_s_names_too() -> None:
    pyproject = tomllib.loads((ROOT / "pyproject.toml").read_text())
    assert set(pyproject["project"]["scripts"]) == {"quaestor", "quaestor-cluster", "quaestor-loadbalancer"}


def test__repository__is_the_given_one_or_else_origin(tmp_path: Path) -> None:
    git(tmp_path, "init", "--quiet")
    assert release.find_repository(tmp_path, "1.2.3") is None
    git(tmp_path, "remote", "add", "origin", "git@gitlab.example:team/group/name.git")
    assert release.find_repository(tmp_path, "1.2.3") == GITLAB
    assert release.find_repository(tmp_path, "1.2.3", url=GITHUB.url) == GITHUB
    assert release.find_repository(tmp_path, "1.2.3", url=GITHUB.url, forge="gitlab").is_gitlab


@pytest.mark.parametrize(("url", "forge"), [("git.example/a/b", ""), ("git@git.example:a/b", ""), ("", "other")])
def test__wrong_option__is_refused(tmp_path: Path, url: str, forge: str) -> None:
    with pytest.raises(ReleaseError, match="must be"):
        release.find_repository(tmp_path, "1.2.3", url=url, forge=forge)


@pytest.mark.parametrize(
    ("markdown", "linked", "plain"),
    [
        ("[a\nb](docs/a.md#top)", f"[a\nb]({BLOB}/docs/a.md#top)", "a\nb (`docs/a.md`)"),
        ("| [`a[0]`](./docs/) |", f"| [`a[0]`]({BLOB}/docs) |", "| `a[0]` (`docs`) |"),
        ("[LICENSE](LICENSE)", f"[LICENSE]({BLOB}/LICENSE)", "LICENSE"),
        ("[below](#limits)", f"[below]({BLOB}/README.md#limits)", "below"),
        ('![a](a.svg "A")', f'![a]({RAW}/a.svg "A")', "a (`a.svg`)"),
        ("[![a](a.png)](a.md)", f"[![a]({RAW}/a.png)]({BLOB}/a.md)", "a (`a.png`) (`a.md`)"),
    ],
)
def test__relative_link__becomes_absolute_or_plain_text(markdown: str, linked: str, plain: str) -> None:
    assert release.describe(markdown, GITHUB) == linked
    assert release.describe(markdown, None) == plain


def test__gitlab__has_addresses_of_its_own() -> None:
    expected = f"[a]({GITLAB.url}/-/blob/v1.2.3/a.md) ![b]({GITLAB.url}/-/raw/v1.2.3/b.png)"
    assert release.describe("[a](a.md) ![b](b.png)", GITLAB) == expected


@pytest.mark.parametrize("markdown", ["[a](https://a.example/b)", "`a[0](b)`", "```python\n'`'\na[0](b)\n```"])
def test__code_and_absolute_links__stay(markdown: str) -> None:
    assert release.describe(markdown, GITHUB) == release.describe(markdown, None) == markdown


@pytest.mark.parametrize("repository", [GITHUB, GITLAB, None])
def test__readme__gives_a_description_without_broken_links(repository: Repository | None) -> None:
    release.check_links(release.describe((ROOT / "README.md").read_text(), repository), ROOT, repository)


@pytest.mark.parametrize("repository", [GITHUB, None])
@pytest.mark.parametrize(
    ("markdown", "error"),
    [
        ("![a](gone.png)", "gone.png, which the sdist does not have"),
        ("[a](..)", r"\.\., which the sdist does not have"),
        ("[a](README.md#gone)", "README.md#gone, but that file has no such heading"),
        ("[a](#gone)", "README.md#gone, but that file has no such heading"),
        ('<img src="README.md">', "README.md would break"),
        ("[a][b]\n\n[b]: README.md", "README.md would break"),
    ],
)
def test__broken_link__is_named(tmp_path: Path, repository: Repository | None, markdown: str, error: str) -> None:
    readme = f"# The `top`\n\n[sound](#the-top)\n\n{markdown}\n"
    (tmp_path / "README.md").write_text(readme)
    with pytest.raises(ReleaseError, match=error):
        release.check_links(release.describe(readme, repository), tmp_path, repository)


@pytest.mark.parametrize("heading", ["## Unreleased", "## 1.2.30 - 2026-01-02", "## 1.2.3"])
def test__changelog__must_begin_with_the_version(heading: str) -> None:
    release.check_changelog(f"# Changelog\n\n## 1.2.3 - 2026-01-02\n\n{heading}\n", "1.2.3")
    with pytest.raises(ReleaseError, match=f'is "{heading}"'):
        release.check_changelog(f"# Changelog\n\n{heading}\n\n## 1.2.3 - 2026-01-02\n", "1.2.3")


def test__archives__must_have_their_files_and_no_others() -> None:
    tracked = ["quaestor_actors/a.py", "tests/a.py", "tests/b.py"]
    sdist = [*tracked, "PKG-INFO", "DESCRIPTION.md", "quaestor_actors.egg-info/SOURCES.txt"]
    wheel = ["quaestor_actors/a.py", "quaestor_actors-1.2.3.dist-info/METADATA"]
    release.check_sdist(sdist, tracked)
    release.check_wheel(wheel, tracked)
    with pytest.raises(ReleaseError, match=r"the sdist lacks quaestor_actors/a.py and 1 more; see MANIFEST.in"):
        release.check_sdist(sdist[2:], tracked)
    with pytest.raises(ReleaseError, match=r"the sdist must not have a.pyc;"):
        release.check_sdist([*sdist, "a.pyc"], tracked)
    with pytest.raises(ReleaseError, match=r"the wheel lacks quaestor_actors/a.py; see setup.cfg"):
        release.check_wheel(wheel[1:], tracked)
    with pytest.raises(ReleaseError, match=r"the wheel must not have tests/a.py;"):
        release.check_wheel([*wheel, "tests/a.py"], tracked)


def test__failed_command__is_shown_with_its_last_lines(tmp_path: Path) -> None:
    with pytest.raises(ReleaseError, match=r"` failed:\n  the reason$"):
        release.run(tmp_path, sys.executable, "-c", "raise SystemExit('the reason')")


def test__failed_check__gives_one_message_and_leaves_no_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "dist").mkdir()
    (tmp_path / "dist" / f"quaestor_actors-{VERSION}.tar.gz").touch()
    monkeypatch.setattr(release, "ROOT", tmp_path)
    monkeypatch.setattr(sys, "argv", ["release.py"])
    with pytest.raises(SystemExit, match=r"^error: this is no git checkout"):
        release.main()
    assert list((tmp_path / "dist").iterdir()) == []
