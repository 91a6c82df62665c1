"""Running `quaestor` in this process, like the installed command but without its start."""

from __future__ import annotations

import io
import os
from collections.abc import Mapping
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass
from unittest.mock import patch

from quaestor_actors.cli import main


@dataclass(frozen=True, slots=True)
class Answer:
    """The exit code and the output of a command."""

    code: int
    out: str
    err: str


def quaestor(*arguments: str, environment: Mapping[str, str] | None = None) -> Answer:
    """Run a command to its end.

    Args:
        arguments: of the command.
        environment: what the command sees as its environment; None: the one of this process.
    """
    # Some commands write bytes.
    written, err = io.BytesIO(), io.StringIO()
    out = io.TextIOWrapper(written, "utf-8", write_through=True)
    code: object = None
    with (
        redirect_stdout(out),
        redirect_stderr(err),
        patch("sys.argv", ["quaestor", *arguments]),
        patch.dict(os.environ, os.environ if environment is None else environment, clear=True),
    ):
        try:
            main.main()
        except SystemExit as end:
            code = end.code
    return Answer(code if isinstance(code, int) else 0, written.getvalue().decode(), err.getvalue())
