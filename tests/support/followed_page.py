"""Follows a page of the documentation as a reader does: saves its files, types its commands, compares the output."""

from __future__ import annotations

import fcntl
import json
import os
import pty
import re
import struct
import subprocess
import sys
import termios
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from testbed.cluster import ROOT
from testbed.waiting import LONGEST_PAUSE_S, PATIENCE_S, wait_until

GUIDES = ROOT / "docs" / "guides"
LINES, COLUMNS = 50, 160

COMMAND_S = 600.0
"""On a busy machine, pip takes minutes to install everything."""

INSTALLED = {
    "sudo apt-get install": "true",
    "apt-get install": "true",
    "python3 -m venv": f"ln -s {sys.prefix}",
    "shared/venv/bin/pip install": "true",
}
"""The environment of the tests has all that a reader installs."""

BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
FILE_NAME = re.compile(r"`([\w./-]+\.\w+)`[^`]*$")
"""A file name that is the last code of the paragraph before a block."""
SAVED = re.compile(r"\b[Ss]ave\b")

READING = re.compile(r"quaestor (status|explain|logs|events|discover|hosts$|peers$)\b|cat \S+$")
"""Commands that a reader repeats until something has happened."""

DRAWN_OVER = re.compile(r"[^\n]*\r|\x1b\[[\d;]*[A-Za-z]")
"""What a terminal does not show in the end: the beginning of a line that was drawn anew, and its orders."""

VARYING = re.compile(
    r"(?P<time>\d\d:\d\d:\d\d)|(?P<date>[A-Z][a-z]{2} +\d\d?)|(?P<duration>(?:[\d.]+ ?(?:ms|s|m|h))+\b)"
    r"|(?P<number>\b\d{4,}\b)|(?P<space>\s+)|(?P<digest>@[\da-f]{12})"
)
"""What differs from run to run: times, digests, and numbers of processes and ports."""


def pattern_of(line: str) -> tuple[re.Pattern[str], list[str]]:
    """Return the pattern of a line in any run, and the numbers of the page for which it has groups."""
    pattern, numbers, end = "", [], 0
    for found in VARYING.finditer(line):
        pattern += re.escape(line[end : found.start()])
        end = found.end()
        match found.lastgroup:
            case "time":
                pattern += r"\d\d:\d\d:\d\d"
            case "date":
                pattern += r"\w+ +\d+"
            case "duration":
                pattern += r"(?:[\d.]+ ?(?:ms|s|m|h))+"
            case "digest":
                pattern += r"@\w+"
            case "number":
                pattern += r"(\d+)"
                numbers.append(found[0])
            case _:
                pattern += r"\s+"
    return re.compile(pattern + re.escape(line[end:]) + r"\s*"), numbers


def numbers_in(output: str, expected: str) -> dict[str, str] | None:
    """Return the numbers of this run for those of the page; None: a line of the page is missing, or out of order."""
    lines, numbers = iter(output.splitlines()), {}
    for line in expected.splitlines():
        if line.strip() in {"", "..."}:
            continue
        pattern, names = pattern_of(line)
        found = next((each for actual in lines if (each := pattern.fullmatch(actual))), None)
        if found is None:
            return None
        numbers |= dict(zip(names, found.groups(), strict=True))
    return numbers


@dataclass
class Shell:
    """A shell with a terminal for its output."""

    process: subprocess.Popen[bytes]
    terminal: int
    written: bytearray = field(default_factory=bytearray)

    def read(self) -> None:
        """Take what is written until the terminal closes."""
        while True:
            try:
                self.written += os.read(self.terminal, 1 << 16)
            except OSError:
                return

    def run(self, command: str) -> tuple[int, str]:
        """Type a command; return its exit code and its output."""
        assert self.process.stdin is not None
        begin = len(self.written)
        self.process.stdin.write(f'{command}\necho "<ended $?>"\n'.encode())
        self.process.stdin.flush()
        end = re.compile(rb"(.*)<ended (\d+)>\r\n", re.DOTALL)
        found = wait_until(lambda: end.fullmatch(self.written, begin), COMMAND_S, f"the end of {command}")
        return int(found[2]), DRAWN_OVER.sub("", found[1].decode().replace("\r\n", "\n"))


@contextmanager
def shell(
    folder: Path, environment: Mapping[str, str], *, state: Path | None, prefix: Sequence[str] = ()
) -> Iterator[Shell]:
    """Run a shell in a folder until the block ends, and then stop its cluster, whose files are below `state`.

    `prefix` is a command that runs the shell, for example in the network of another host. Without `state`, the
    cluster is a service, which outlives the shell.
    """
    directories = {"QUAESTOR_RUNTIME_DIR": str(state / "run"), "QUAESTOR_LOG_DIR": str(state / "log")} if state else {}
    terminal, its_side = pty.openpty()
    fcntl.ioctl(its_side, termios.TIOCSWINSZ, struct.pack("HHHH", LINES, COLUMNS, 0, 0))
    with subprocess.Popen(
        [*prefix, "bash", "--norc"],
        cwd=folder,
        env={**environment, **directories, "NO_COLOR": "1", "TERM": "xterm"},
        stdin=subprocess.PIPE,
        stdout=its_side,
        stderr=its_side,
    ) as process:
        os.close(its_side)
        opened = Shell(process, terminal)
        reader = threading.Thread(target=opened.read)
        reader.start()
        try:
            yield opened
        finally:
            try:
                if state:
                    opened.run("quaestor down --members")
            finally:
                process.communicate(timeout=PATIENCE_S)
                reader.join()
                os.close(terminal)


def read_sections(page: Path, *headings: str) -> str:
    """Return the sections of a page that have these headings of the second level."""
    sections = {each.partition("\n")[0]: each for each in re.split(r"(?m)^## ", page.read_text())[1:]}
    return "".join(f"## {sections[heading]}" for heading in headings)


def follow(page: Path | str, in_shell: Shell, *, folder: Path, given: Mapping[str, str]) -> list[tuple[str, str]]:
    """Follow a page, or the text of some sections, from top to end; return its commands, each with its output.

    Args:
        page: commands are blocks in `sh`, and the next block without a language has lines of their output. Any other
            block is a file, if the paragraph before it ends with the file's name. It is written if that paragraph says
            "save", and must be there already otherwise. A block in `diff` edits it. Only blocks in `yaml` and `text`
            may be mere illustrations.
        in_shell: runs the commands.
        folder: where the files belong.
        given: texts of the page, and what a reader writes in their place.
    """
    text, done = page if isinstance(page, str) else page.read_text(), []
    blocks = list(BLOCK.finditer(text))
    numbers: dict[str, str] = {}
    for block, after in zip(blocks, [*blocks[1:], None], strict=True):
        language, content = block.groups()
        paragraph = text[: block.start()].rstrip().rpartition("\n\n")[2]
        name = FILE_NAME.search(paragraph)
        if language == "sh":
            commands = replaced(content, given | numbers).splitlines()
            outputs = [type_in(in_shell, command) for command in commands]
            if after is not None and not after[1]:
                numbers = _compared(in_shell, commands, outputs, expected=after[2]) | numbers
            done += zip(commands, outputs, strict=True)
        elif not language or name is None:
            assert language in {"", "yaml", "text"}, f"no file name before: {content}"
        elif language == "diff":
            _edit(folder / name[1], replaced(content, given))
        elif SAVED.search(paragraph):
            (folder / name[1]).write_text(replaced(content, given))
        else:
            assert (folder / name[1]).read_text() == content
    return done


def _edit(file: Path, diff: str) -> None:
    """Apply the parts of a diff, which lines of `...` separate. Each must fit in exactly one place."""
    text = file.read_text()
    for part in diff.split("...\n"):
        old, new = ("".join(line[1:] for line in part.splitlines(keepends=True) if line[0] != sign) for sign in "+-")
        assert text.count(old) == 1, old
        text = text.replace(old, new)
    file.write_text(text)


def split_into_steps(text: str) -> Iterator[str]:
    """Yield each block with the text before it. A block of output stays with its commands."""
    blocks, begin = list(BLOCK.finditer(text)), 0
    for block, after in zip(blocks, [*blocks[1:], None], strict=True):
        if after is None or after[1]:
            yield text[begin : block.end()]
            begin = block.end()


def replaced(text: str, given: Mapping[str, str]) -> str:
    """Return a text of the page with what a reader writes in place of some parts."""
    if not given:
        return text
    # In one pass, because a number of this run may be another one's on the page.
    return re.sub("|".join(map(re.escape, given)), lambda found: given[found[0]], text)


def type_in(in_shell: Shell, command: str) -> str:
    """Run a command that must succeed; return its output."""
    code, output = in_shell.run(command)
    print(f"$ {command}\n{output}")  # noqa: T201 - pytest shows the session if the test fails
    assert code == 0, f"{command} ended with {code}: {output}"
    return output


def read_status(in_shell: Shell) -> dict[str, Any]:
    """Return the status, also of a cluster that has problems."""
    return json.loads(type_in(in_shell, "quaestor status -o json 2> /dev/null | cat"))


@contextmanager
def repeating(in_shell: Shell, command: str) -> Iterator[None]:
    """Repeat a command in the background until the block ends. Each run must succeed."""
    type_in(in_shell, "rm -f enough; : > failures")
    loop = f"until [ -e enough ] || ! kill -0 $$; do {command} || echo failed >&2; sleep 0.1; done"
    type_in(in_shell, f"{loop} > answers 2> failures &")
    try:
        yield
    finally:
        failures = type_in(in_shell, "touch enough; wait $!; cat failures")
    assert failures == ""
    type_in(in_shell, "test -s answers")


def _compared(in_shell: Shell, commands: list[str], outputs: list[str], *, expected: str) -> dict[str, str]:
    """Wait until the output is that of the page; repeat commands that only show something. Return its numbers."""
    deadline = time.monotonic() + PATIENCE_S
    while (numbers := numbers_in("\n".join(outputs), expected)) is None:
        assert time.monotonic() < deadline, f"{commands}: expected {expected}\nfound {chr(10).join(outputs)}"
        # Without a pause, the commands take the processor from what they wait for.
        time.sleep(LONGEST_PAUSE_S)
        outputs[:] = [
            type_in(in_shell, command) if READING.match(command) else output
            for command, output in zip(commands, outputs, strict=True)
        ]
    return numbers
