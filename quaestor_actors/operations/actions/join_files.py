"""Writes the fetched configuration and cookie on a new host, and records how far its join has come."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import asdict
from itertools import count
from pathlib import Path
from typing import Final

import yaml

from quaestor_actors.adapters.joining.channel import JoinAnswerJson
from quaestor_actors.adapters.records.cookie_file import COOKIE_BYTES
from quaestor_actors.adapters.records.runtime_directory import make_directories
from quaestor_actors.config.keys.variables import expand_variables
from quaestor_actors.config.locate import select_main_config_file
from quaestor_actors.config.yaml.document import parse_document
from quaestor_actors.config.yaml.nodes import find_value
from quaestor_actors.config.yaml.report import ConfigReport
from quaestor_actors.core.configuration import CLUSTER_FILE, Configuration, parse_release_name
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.errors import ConfigError, ConflictError, OperationError
from quaestor_actors.util.atomic_file import sync_directory, write_atomically
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import read_symlinks
from quaestor_actors.util.paths import make_absolute

_RECORD_FILE: Final = ".quaestor-join"


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinRecord:
    """What lets the same command continue a join. It is kept in the configuration's directory."""

    token_id: str
    join_id: str
    """The random value to which the admitting host binds the token at its first use."""
    checked_cluster: str = ""
    """The cluster's name, once all checks have passed, and the cluster may have started."""

    def save(self, directory: Path) -> None:
        make_directories(directory)
        write_atomically(directory / _RECORD_FILE, json.dumps(asdict(self)), is_synced=True)
        sync_directory(directory)


def open_record(directory: Path, token_id: str) -> JoinRecord:
    """Return the record of the join with a token. A missing or damaged one is created anew."""
    with suppress(FileNotFoundError, ValueError, TypeError):
        record = JoinRecord(**json.loads((directory / _RECORD_FILE).read_bytes()))
        if record.token_id == token_id:
            return record
    record = JoinRecord(token_id=token_id, join_id=os.urandom(16).hex())
    record.save(directory)
    return record


def write_files(
    directory: Path, answer: JoinAnswerJson, *, environ: Mapping[str, str], report: Callable[[str], None]
) -> None:
    """Write the files that are missing or differ. Only files of the same cluster are replaced, and copies stay.

    Raises:
        ConflictError: a file of something else is in the way. Nothing was written.
        ConfigError: `cookieFile` needs a variable that is not set.
        OperationError: the answer names a file in another directory.
        OSError: a file cannot be read or written.
    """
    _check_release(directory, answer, report)
    for path in answer["files"]:
        if {"", ".", ".."} & {*path.split("/")}:
            raise OperationError(f"{answer['admitting_host']} has sent {path!r}, which is not in {directory}")
    (main, content), *others = ((directory / name, bytes.fromhex(text)) for name, text in answer["files"].items())
    if (existing := select_main_config_file(directory, CLUSTER_FILE)).exists():
        main = existing
    files = dict([(main, content), *others])
    is_same_cluster = main.is_file() and read_setting(main, main.read_bytes(), "name", environ) == answer["cluster"]
    replaceable = {file for file in files if is_same_cluster and file.is_file()}
    if environ.get(COOKIE_VARIABLE, answer["cookie"]).strip().lower() != answer["cookie"]:
        raise ConflictError(f"{COOKIE_VARIABLE} is not the cookie of {answer['cluster']}; unset it")
    if name := read_setting(main, content, "cookieFile", environ):
        files[file := Path(make_absolute(directory / name))] = bytes.fromhex(answer["cookie"])
        if is_same_cluster and file.is_file() and file.stat().st_size == COOKIE_BYTES:
            replaceable.add(file)
    files = {file: new for file, new in files.items() if not file.is_file() or file.read_bytes() != new}
    if foreign := [str(file) for file in files if os.path.lexists(file) and file not in replaceable]:
        raise ConflictError(
            f"{answer['cluster']} needs the place of {', '.join(foreign)}; move that away, and run this command again"
        )
    for file, new in files.items():
        remark = ""
        if file in replaceable:
            # No pattern of `include` matches a hidden file.
            copy = choose_unused_path(file.with_name(f".{file.name}"))
            write_atomically(copy, file.read_bytes(), is_synced=True)
            remark = f"; the previous one is {copy.name}"
        make_directories(file.parent)
        write_atomically(file.resolve(), new, is_synced=True)
        sync_directory(file.resolve().parent)
        report(f"wrote {file}{remark}")


def _check_release(directory: Path, answer: JoinAnswerJson, report: Callable[[str], None]) -> None:
    here = Configuration(files={}, folder=str(directory), links=read_symlinks(directory))
    if (release := parse_release_name(answer["release"])) not in {"", parse_release_name(here.release)}:
        if here.release_link:
            raise ConflictError(f"{answer['admitting_host']} runs {release}; point {here.release_link} at that release")
        report(f"{answer['admitting_host']} runs {release} behind a link; `apply --hosts all` needs one here, too")


def choose_unused_path(path: Path) -> Path:
    """Return a free path beside a file or directory, where its previous content can stay."""
    return next(each for number in count(1) if not (each := Path(f"{path}.unused-{number}")).exists())


def read_setting(file: Path, content: bytes, key: str, environ: Mapping[str, str]) -> str:
    """Return the text of a key of `clusterConfig`, or "" if there is none."""
    node = find_value(find_value(parse_document(content, ConfigReport(file=str(file))), "clusterConfig"), key)
    if not isinstance(node, yaml.ScalarNode):
        return ""
    report = ConfigReport(file=str(file))
    node = expand_variables(node, environ.get, report)
    if report.errors:
        raise ConfigError(report.list_sorted_errors())
    return str(node.value)
