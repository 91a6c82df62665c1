"""The difference between the files of two configurations."""

from __future__ import annotations

from quaestor_actors.config.difference import diff_configurations
from quaestor_actors.core.configuration import Configuration

CLUSTER = """\
agents:
  - environmentVariables: {DB_PASSWORD: %(secret)s, LEVEL: %(level)s}
    commandLineArguments: >-
      serve --token
      %(secret)s
  # PASSWORD=%(secret)s
  - settings:
      apiKeys:
        - "%(secret)s
          and more"
        - %(secret)s
      TOKEN: |
        %(secret)s
        %(secret)s

    ports: [%(port)d]
"""


def configuration(folder: str = "/srv/a", **files: str) -> Configuration:
    contents = {f"{folder}/{name}.yml": text.encode() for name, text in files.items()}
    return Configuration(files=contents, folder=folder, links={}, digest="")


def cluster(secret: str, *, level: str = "info", port: int = 1) -> str:
    return CLUSTER % {"secret": secret, "level": level, "port": port}


def test__changed_value__is_shown_with_the_lines_around_it() -> None:
    old, new = configuration(a="a: 1\nb: 2\nc: 3\nd: 4\ne: 5"), configuration(a="a: 1\nb: 2\nc: 3\nd: 4\ne: 6\n")
    assert diff_configurations(old, new) == (
        *("--- /srv/a/a.yml", "+++ /srv/a/a.yml"),
        *("@@ -2,4 +2,4 @@", " b: 2", " c: 3", " d: 4", "-e: 5", "+e: 6"),
    )
    assert diff_configurations(new, new) == ()


def test__secrets__are_masked__and_their_change_is_seen() -> None:
    old, new = configuration(a=cluster("hunter2")), configuration(a=cluster("hunter3", level="debug"))
    found = diff_configurations(old, new)
    assert not [line for line in found if "hunter" in line or "and more" in line]
    assert "-  - environmentVariables: {DB_PASSWORD: ***, LEVEL: info}" in found
    assert "+  - environmentVariables: {DB_PASSWORD: ***, LEVEL: debug}" in found
    assert {"-  # PASSWORD=***", "+  # PASSWORD=***", "     ports: [1]"} <= set(found)


def test__file_that_is_new__or_gone__or_in_another_folder() -> None:
    one, two = configuration(a="a: 1\n"), configuration("/srv/b", a="a: 1\n", b="b: 1\r\nc: 2\r\n")
    assert diff_configurations(one, two) == ("--- /dev/null", "+++ /srv/b/b.yml", "@@ -0,0 +1,2 @@", "+b: 1", "+c: 2")
    assert diff_configurations(two, one)[:3] == ("--- /srv/b/b.yml", "+++ /dev/null", "@@ -1,2 +0,0 @@")
