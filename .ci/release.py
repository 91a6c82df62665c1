"""`make release`: builds the sdist, and from it the wheel, and checks both. It uploads nothing.

The sdist is built from a copy of the tracked files. The copy gets a description for the package's page, where the
README's relative links would lead nowhere. The sdist carries that description, so a wheel built from it has the same.
"""

from __future__ import annotations

import argparse
import json
import os
import posixpath
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import tomllib
import venv
import zipfile
from collections.abc import Collection
from dataclasses import dataclass
from html import unescape
from pathlib import Path
from urllib.parse import unquote, urlsplit

from readme_renderer.markdown import render

ROOT = Path(__file__).resolve().parents[1]
PACKAGE = "quaestor_actors"
DESCRIPTION = "DESCRIPTION.md"

_ABSOLUTE = re.compile(r"[a-zA-Z][a-zA-Z0-9+.-]*:|//")
# Code is matched too, so that what looks like a link inside it stays as it is. A label may contain a picture.
_LINK_OR_CODE = re.compile(
    r"^ *(?P<fence>```+|~~~+).*?^ *(?P=fence)|(?P<ticks>`+).+?(?P=ticks)"
    r'|(?P<picture>!?)\[(?P<label>(?:[^][]|\[[^][]*\])*)\]\((?P<target>[^)\s]+)(?P<title>\s+"[^"]*")?\)',
    re.MULTILINE | re.DOTALL,
)


class ReleaseError(Exception):
    """A check failed; the message says what to correct."""


@dataclass(frozen=True, slots=True)
class Repository:
    """The repository's pages on GitHub or GitLab, at one tag."""

    url: str
    tag: str
    is_gitlab: bool

    def address(self, target: str, *, raw: bool = False) -> str:
        """Return the address of a file's page, or of its content. Both sites redirect `blob` for a directory."""
        return f"{self.url}{'/-' if self.is_gitlab else ''}/{'raw' if raw else 'blob'}/{self.tag}/{target}"


def web_address(remote: str) -> str | None:
    """Return the web address of an https or ssh remote, without user and password; None for any other remote."""
    try:
        parts = urlsplit(re.sub(r"^([^/:]+):(?!//)", r"ssh://\1/", remote))
        port = f":{parts.port}" if parts.scheme == "https" and parts.port else ""
    except ValueError:
        return None
    path = parts.path.strip("/").removesuffix(".git")
    # A host without a dot is an alias of ssh, or a machine that readers of the page cannot reach.
    if parts.scheme not in {"https", "ssh"} or "." not in (parts.hostname or "") or not path:
        return None
    return f"https://{parts.hostname}{port}/{path}"


def find_repository(root: Path, version: str, *, url: str = "", forge: str = "") -> Repository | None:
    """Return the repository at `url`, or else that of the remote `origin`; None if it has no web address."""
    if forge not in {"", "github", "gitlab"}:
        raise ReleaseError(f"FORGE is {forge}; it must be github or gitlab")
    address = web_address(url or run(root, "git", "config", "--default", "", "--get", "remote.origin.url").strip())
    if url and not (address and url.startswith("https://")):
        raise ReleaseError("URL must be the web address of the repository: https://HOST/OWNER/NAME")
    if address is None:
        return None
    return Repository(address, f"v{version}", is_gitlab="gitlab" in (forge or urlsplit(address).netloc))


def describe(readme: str, repository: Repository | None) -> str:
    """Return the README with absolute links; without a repository, with plain text that names their files."""

    def rewrite(found: re.Match[str]) -> str:
        if found["target"] is None:
            return found[0]
        label, target = describe(found["label"], repository), found["target"]
        if not _ABSOLUTE.match(target):
            name, anchor = _file_and_anchor(target)
            if repository is None:
                return label if target.startswith("#") or label.strip("`") == name else f"{label} (`{name}`)"
            target = repository.address(f"{name}#{anchor}" if anchor else name, raw=bool(found["picture"]))
        return f"{found['picture']}[{label}]({target}{found['title'] or ''})"

    return _LINK_OR_CODE.sub(rewrite, readme)


def build(root: Path, names: Collection[str], repository: Repository | None, work: Path) -> tuple[Path, Path]:
    """Copy the named files of `root` to `work/source` and build them; return the sdist and the wheel."""
    source = work / "source"
    for name in names:
        if not (root / name).is_file():
            raise ReleaseError(f"{name} is tracked, but is missing; restore it, or remove it with git rm")
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(root / name, source / name)
    description = describe((source / "README.md").read_text("utf-8"), repository)
    keys = f'readme = "{DESCRIPTION}"\n'
    if repository is None:
        description += "\nThe files that this page names are in the source distribution (sdist).\n"
    else:
        pages = {"Documentation": "docs", "Changelog": "CHANGELOG.md"}
        urls = {"Source": repository.url} | {label: repository.address(name) for label, name in pages.items()}
        keys += "".join(f"urls.{label} = {json.dumps(url)}\n" for label, url in urls.items())
    (source / DESCRIPTION).write_text(description, "utf-8")
    pyproject = source / "pyproject.toml"
    pyproject.write_text(re.sub(r"(?m)^readme = .*\n(urls\..*\n)*", lambda _: keys, pyproject.read_text()))
    # Without --sdist or --wheel, it builds the sdist and then the wheel from the sdist.
    run(source, sys.executable, "-m", "build", "--no-isolation", "--outdir", work)
    return next(work.glob("*.tar.gz")), next(work.glob("*.whl"))


def check_changelog(changelog: str, version: str) -> None:
    """Check that the newest heading has the version and a date."""
    newest = next((line for line in changelog.splitlines() if line.startswith("## ")), "")
    if not re.fullmatch(rf"## {re.escape(version)} - \d{{4}}-\d\d-\d\d", newest):
        raise ReleaseError(f'the newest heading of CHANGELOG.md is "{newest}"; it must be "## {version} - YYYY-MM-DD"')


def check_sdist(found: Collection[str], tracked: Collection[str]) -> None:
    """Check that the sdist has the tracked files, its metadata, and nothing else."""
    own = {name for name in found if not name.startswith(f"{PACKAGE}.egg-info/")}
    _compare("the sdist", own, {*tracked, "PKG-INFO", DESCRIPTION}, decides="MANIFEST.in")


def check_wheel(found: Collection[str], tracked: Collection[str]) -> None:
    """Check that the wheel has the tracked files of the package, its metadata and samples, and nothing else."""
    own = {name for name in found if not re.match(rf"{PACKAGE}-[^/]+\.(dist-info|data)/", name)}
    _compare("the wheel", own, {name for name in tracked if name.startswith(f"{PACKAGE}/")}, decides="setup.cfg")


def check_links(description: str, unpacked: Path, repository: Repository | None) -> None:
    """Check that the rendered description has no relative link, and that the sdist has what its links name."""
    links = _links(description)
    if relative := [link for link in links if not _ABSOLUTE.match(link)]:
        raise ReleaseError(f"the link to {relative[0]} would break on the package's page; write it as [text](file)")
    targets = [link for link in _links((unpacked / "README.md").read_text("utf-8")) if not _ABSOLUTE.match(link)]
    for base in (repository.address(""), repository.address("", raw=True)) if repository else ():
        targets += [link.removeprefix(base) for link in links if link.startswith(base)]
    for name, anchor in sorted({_file_and_anchor(unquote(target)) for target in targets}):
        file = unpacked / name
        if name.startswith("..") or not file.exists():
            raise ReleaseError(f"README.md links to {name}, which the sdist does not have; is it tracked by git?")
        if anchor and file.suffix == ".md" and f'id="user-content-{anchor}"' not in _html(file.read_text("utf-8")):
            raise ReleaseError(f"README.md links to {name}#{anchor}, but that file has no such heading")


def check_installation(wheel: Path, version: str, directory: Path) -> None:
    """Check that the wheel installs in a new, empty virtual environment, and that its command works there."""
    venv.create(directory, symlinks=True)
    pip = (sys.executable, "-m", "pip", "--python", directory / "bin" / "python")
    run(directory, *pip, "install", "--quiet", "--no-compile", "--disable-pip-version-check", wheel)
    quaestor = directory / "bin" / "quaestor"
    shown = json.loads(run(directory, quaestor, "version", "-o", "json"))["versions"]["quaestor"]
    program = f"from {PACKAGE}.adapters.machine.package_version import VERSION; print(VERSION)"
    in_code = run(directory, directory / "bin" / "python", "-c", program).strip()
    if {shown, in_code} != {version}:
        raise ReleaseError(f"`quaestor version` says {shown} and package_version.py {in_code}; both must say {version}")
    run(directory, quaestor, "check")


def release(root: Path, *, url: str = "", forge: str = "") -> list[str]:
    """Build and check, and only then write to `dist`; return the lines to print."""
    dist = root / "dist"
    # After a failed check, nobody must take the files of an earlier run for those of this one.
    for earlier in dist.glob(f"{PACKAGE}-*"):
        earlier.unlink()
    if not (root / ".git").exists():
        raise ReleaseError("this is no git checkout; to build an unpacked sdist, use python -m build")
    version = tomllib.loads((root / "pyproject.toml").read_text())["project"]["version"]
    check_changelog((root / "CHANGELOG.md").read_text("utf-8"), version)
    repository = find_repository(root, version, url=url, forge=forge)
    tracked = run(root, "git", "ls-files", "-z").split("\0")[:-1]
    with tempfile.TemporaryDirectory() as directory:
        work = Path(directory)
        sdist, wheel = build(root, tracked, repository, work)
        with tarfile.open(sdist) as tar:
            check_sdist([each.name.partition("/")[2] for each in tar if not each.isdir()], tracked)
        with zipfile.ZipFile(wheel) as archive:
            check_wheel(archive.namelist(), tracked)
            description = archive.read(f"{PACKAGE}-{version}.dist-info/METADATA").decode().partition("\n\n")[2]
        # As was just checked, the copy and the sdist have the same files.
        check_links(description, work / "source", repository)
        run(work, sys.executable, "-m", "twine", "--no-color", "check", "--strict", sdist, wheel)
        check_installation(wheel, version, work / "venv")
        dist.mkdir(exist_ok=True)
        lines = [f"built and checked {Path(shutil.copy(each, dist)).relative_to(root)}" for each in (sdist, wheel)]
    if repository is None:
        return [*lines, "no web address is known, so the description names files without links; set URL=https://..."]
    return [
        *lines,
        f"the description links to {repository.address('')}; push that tag before you upload",
    ]


def run(directory: Path, *command: str | Path) -> str:
    """Run a command without the caller's settings for Python's path and quaestor, and return its output."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHONPATH", "QUAESTOR"))}
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        last = [*done.stdout.splitlines()[-10:], *done.stderr.splitlines()[-10:]]
        raise ReleaseError("\n  ".join([f"`{' '.join(map(str, command))}` failed:", *last]))
    return done.stdout


def _compare(what: str, found: set[str], expected: set[str], *, decides: str) -> None:
    for problem, names in (("lacks", sorted(expected - found)), ("must not have", sorted(found - expected))):
        if names:
            more = f" and {len(names) - 1} more" if names[1:] else ""
            raise ReleaseError(f"{what} {problem} {names[0]}{more}; see {decides}")


def _file_and_anchor(target: str) -> tuple[str, str]:
    name, _, anchor = target.partition("#")
    return posixpath.normpath(name.lstrip("/") or "README.md"), anchor.removeprefix("user-content-")


def _html(markdown: str) -> str:
    return render(markdown) or ""


def _links(markdown: str) -> list[str]:
    """Return the targets of all links and pictures, except the link to itself that the renderer gives each heading."""
    html = re.sub(r"<a [^>]*></a>", "", _html(markdown))
    return [unescape(link) for link in re.findall(r'<[^>]* (?:href|src|srcset)="([^"]*)"', html)]


def main() -> None:
    """Release this checkout, or end with one message."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--url", default="", help="the web address of the repository; default: that of origin")
    parser.add_argument("--forge", default="", help="github or gitlab; default: gitlab if the host name says so")
    arguments = parser.parse_args()
    try:
        print(*release(ROOT, url=arguments.url, forge=arguments.forge), sep="\n")
    except ReleaseError as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
