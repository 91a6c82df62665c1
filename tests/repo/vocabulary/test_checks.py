"""Each rule of the vocabulary finds what breaks it in a small sample, and nothing else."""

from __future__ import annotations

import pytest
from repo.vocabulary.checks import (
    find_functions_without_verb,
    find_retired_names,
    find_retired_words,
    find_shared_class_names,
    find_split_member_names,
    find_state_literals,
)
from repo.vocabulary.exceptions import PublicNames, find_unused_exceptions
from repo.vocabulary.parsing import PACKAGE, SourceFile, parse
from repo.vocabulary.retired_words import RETIRED, RETIRED_IN_COMMENTS


def parse_sample(source: str, file: str = "a.py") -> SourceFile:
    return parse(PACKAGE / file, source)


def list_names(violations) -> list[str]:
    return [".".join(each.qualified_name) for each in violations]


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ('x = 1\nsay(f"there is no folder {x}")', ["2: 'folder': write 'directory'"]),
        ('@click.command\ndef a():\n    """Do it.\n\n    It has a Verb.\n    """', ["5: 'Verb': write 'command'"]),
        ('say("it has faults")', ["1: 'faults': write 'error'"]),
        ('def a():\n    """Return the folder."""', []),
        ('a = {"former": r"no folder", "b": "a segmentation fault", "c": "it runs on a2"}', []),
    ],
)
def test__strings__with_a_retired_word__are_found_if_users_read_them(source: str, expected: list[str]) -> None:
    found = find_retired_words(parse_sample(source).strings, RETIRED)
    assert list(map(str, found)) == [f"quaestor_actors/a.py:{each}" for each in expected]


@pytest.mark.parametrize(
    ("file", "source", "lines"),
    [
        ("a.py", 'def a():\n    """Do it.\n\n    It has a folder.\n    """', [4]),
        ("a.py", 'a = 1\n"""So many threads wait."""', [2]),
        ("a.py", "a = 1  # the news\nif a:\n    # It waits for the next\n    # look.\n    pass", [1, 3]),
        ("a.py", 'a = "# a folder"\nb = """\n# a folder \\""" \n"""\nc = \'"\'  # a door', [5]),
        ("a.py", "# Mark it, and look up `folder`. It lacks a port, and remains outside for so long.", []),
        ("a.py", 'def a():\n    """Do it.\n\n    Args:\n        faults: the mistakes.\n    """', [5]),
        ("chaos/a.py", "# a fault\n\n# a folder", [3]),
        ("a.js", 'let a = "// a folder"; // a folder\n/**\n * Do it.\n * @param {X} a The former one.\n */', [1, 4]),
        ("a.js", "/**\n * @typedef {{a: {b: number},\n *   former: number}} Change\n * A door.\n */", [4]),
    ],
)
def test__comments__with_a_retired_word__are_found_at_its_line(file: str, source: str, lines: list[int]) -> None:
    found = find_retired_words(parse_sample(source, file).comments, RETIRED_IN_COMMENTS)
    assert sorted(each.line for each in found) == lines


@pytest.mark.parametrize(
    ("file", "source", "expected"),
    [
        ("a.py", "class HTTPDoor:\n    wish: int", ["HTTPDoor", "HTTPDoor.wish"]),
        (
            "a.py",
            "class A:\n    def f(self, folder):\n        self._news = turn = 1",
            ["A.f.folder", "A._news", "A.f.turn"],
        ),
        ("a.py", "import a as marks\ntry: pass\nexcept E as fault: pass", ["marks", "fault"]),
        ("a.py", "match a:\n    case [verb, *remains]: pass", ["verb", "remains"]),
        ("a.py", "PAUSE_S = last_pause = own_mark = 1", ["PAUSE_S", "last_pause", "own_mark"]),
        ("a.py", "pause_job = mark_done = look_up = use_round_robin = default = notebook = other.folder", []),
        ("doors/own_notes.py", "", ["doors", "own_notes.py"]),
        ("chaos/faults.py", "fault = folder = 1", ["folder"]),
        (
            "a.js",
            "const isShown = (verb) => change.former;\nthis.usageFault = 1;",
            ["a.isShown", "a.verb", "a.usageFault"],
        ),
    ],
)
def test__names__with_a_retired_word__are_found(file: str, source: str, expected: list[str]) -> None:
    assert list_names(find_retired_names([parse_sample(source, file)])) == expected


@pytest.mark.parametrize(
    ("file", "source", "expected"),
    [
        ("a.py", "def _moved(): pass\nasync def reason_for(): pass", ["_moved", "reason_for"]),
        ("a.py", "def name_of(): pass\ndef is_member_of() -> bool: pass", ["name_of"]),
        ("a.py", "def build(): pass\ndef _has_port(): pass\ndef on_stop(): pass\ndef __len__(): pass", []),
        ("a.py", "def matches() -> bool: pass\ndef applies() -> bool: pass\ndef changes() -> list: pass", ["changes"]),
        ("a.py", "@property\ndef age(): pass\n@cli.command()\ndef status(): pass\n@cache\ndef size(): pass", ["size"]),
        (
            "a.js",
            "function toneOf() {}\nconst share2 = 1, total = () => 1;\nfunction buildRow() {}",
            ["a.toneOf", "a.total"],
        ),
        ("a.js", "class A { constructor() {} facts() {} }\nfunction* messages() {}", ["a.facts", "a.messages"]),
    ],
)
def test__functions__without_a_verb__are_found(file: str, source: str, expected: list[str]) -> None:
    assert list_names(find_functions_without_verb([parse_sample(source, file)])) == expected


@pytest.mark.parametrize(
    ("files", "is_found"),
    [
        (("core/a.py", "core/b.py"), True),
        (("client/a.py", "client/aio/a.py"), False),
        (("worker/a.py", "worker/aio.py"), False),
        (("client/aio/a.py", "client/aio/b.py"), True),
        (("core/a.py", "client/aio/a.py"), True),
    ],
)
def test__classes__of_one_name__are_found_unless_they_are_twins(files: tuple[str, str], *, is_found: bool) -> None:
    sources = [parse_sample("class Step: pass", files[0]), parse_sample("class _Step: pass", files[1])]
    assert list_names(find_shared_class_names(sources)) == (["Step", "_Step"] if is_found else [])


@pytest.mark.parametrize(
    ("source", "is_found"),
    [
        ('member.state == "anything"', True),
        ('"anything" != member.phase.value', True),
        ('host["state"] in {"a", "b"}', True),
        ('host.get("state") == "anything"', True),
        ('before == "serving"', True),
        ('match state:\n    case "a" | "b": pass', True),
        ('DOWN = {"serving", "stopped"}', True),
        ("member.state == MemberState.SERVING", False),
        ('member.state == ""', False),
        ('message.kind == "stopped"', False),
        ('"stopped" in text', False),
        ('scheme in {"http", "https"}', False),
    ],
)
def test__states__as_literals__are_found_once(source: str, *, is_found: bool) -> None:
    states = parse_sample('class MemberState(StrEnum):\n    SERVING = "serving"\n    STOPPED = "stopped"')
    assert len(list(find_state_literals([states, parse_sample(source)]))) == is_found


@pytest.mark.parametrize(
    ("file", "source", "is_found"),
    [
        ("a.py", 'name.partition("/")', True),
        ("a.py", 'view.member.rsplit("/", 1)', True),
        ("a.py", 'name.startswith(f"{self._agent}/")', True),
        ("a.py", 'key.removeprefix(PREFIX).split("/")', False),
        ("a.py", 'name.partition("@")', False),
        ("a.py", 'name.startswith(f"{mount}/")', False),
        ("core/member_name.py", 'text.rpartition("/")', False),
    ],
)
def test__names_of_members__split_by_hand__are_found(file: str, source: str, *, is_found: bool) -> None:
    assert len(list(find_split_member_names([parse_sample(source, file)]))) == is_found


def test__public_names__cover_parameters_bases_and_overrides__but_no_namesakes() -> None:
    released = {
        "client:Door": ["folder="],
        "client:Door.look": ["self", "*", "pause"],
        "client:tally": ["verb"],
    }
    sources = [
        parse_sample("def tally(verb, news): pass", "client/a.py"),
        parse_sample("class Base:\n    def look(self, pause):\n        turn = 1", "client/b.py"),
        parse_sample("class Door(Base):\n    def __init__(self, folder): pass", "client/c.py"),
        parse_sample("class Own(Door):\n    def look(self): pass\nclass Other:\n    look = 1\ntally = 1", "core/a.py"),
    ]
    public = PublicNames(released, sources)
    found = [each for each in find_retired_names(sources) if each not in public]
    assert list_names(found) == ["tally.news", "Base.look.turn", "Other.look", "tally"]


def test__exceptions__that_cover_nothing__are_found() -> None:
    violations = list(find_retired_names([parse_sample("class View:\n    own_former: int")]))
    exceptions = ["View.own_former", "own_former", "former", "Other.own_former", "View"]
    assert find_unused_exceptions(exceptions, violations) == ["former", "Other.own_former", "View"]
