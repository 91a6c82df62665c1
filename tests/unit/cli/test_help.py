"""The help, and the answers to words and options that there are not."""

from __future__ import annotations

import re
import shlex
import string
from collections.abc import Iterator

import click
import pytest
from support.followed_page import BLOCK
from testbed.cluster import ROOT
from testbed.command_line import quaestor

from quaestor_actors.cli.dispatch import ALIASES, COMMANDS, EXAMPLE_PREFIX
from quaestor_actors.cli.dispatch import quaestor as root
from quaestor_actors.cli.handover import HOSTS_SUBCOMMANDS
from quaestor_actors.cli.suggestions import OTHER_TOOLS_COMMANDS_BY_HINT, suggest_command


def verbs() -> Iterator[tuple[str, ...]]:
    """Yield every verb and subcommand."""
    context = click.Context(root)
    for name in COMMANDS:
        command = root.get_command(context, name)
        yield (name,)
        yield from ((name, below) for below in getattr(command, "commands", ()))


ALL = list(verbs())


def parse(arguments: list[str]) -> None:
    """Parse a command line without running it."""
    command: click.Command = root
    context = root.make_context("quaestor", arguments)
    while isinstance(command, click.Group):
        # From click 8.2 on the name has an underscore.
        protected = next(vars(context)[each] for each in ("_protected_args", "protected_args") if each in vars(context))
        if not protected and command.invoke_without_command:
            return
        name, below, rest = command.resolve_command(context, [*protected, *context.args])
        assert below is not None
        context = below.make_context(name, rest, parent=context)
        command = below


@pytest.mark.parametrize("verb", ALL, ids=" ".join)
def test__help__ends_with_a_valid_example(verb: tuple[str, ...]) -> None:
    answer = quaestor(*verb, "--help")
    assert (answer.code, answer.err) == (0, "")
    last = answer.out.rstrip().splitlines()[-1].strip()
    assert answer.out.count(EXAMPLE_PREFIX) == 1
    assert last.startswith(f"{EXAMPLE_PREFIX}quaestor {' '.join(verb)}")
    # The shell handles a redirection.
    parse(shlex.split(last.removeprefix(f"{EXAMPLE_PREFIX}quaestor ").partition(" > ")[0]))


def test__documentation__shows_valid_commands() -> None:
    page = (ROOT / "docs" / "reference" / "commands.md").read_text(encoding="utf-8")
    manual = "".join(each.read_text(encoding="utf-8") for each in ROOT.glob("docs/**/*.md"))
    shown = re.findall(r"^\$ quaestor (.+)$", manual, re.MULTILINE)
    typed = "".join(block for language, block in BLOCK.findall(manual) if language == "sh")
    # Only lines in which the shell has nothing to expand or redirect.
    shown += re.findall(r"^quaestor ([^$|&;<>#\\\n]+)$", typed, re.MULTILINE)
    assert len(shown) > 10
    for line in shown:
        # The guide's user does not exist here.
        parse(shlex.split(line.partition(" | ")[0].replace("--run-as speech", "--run-as root")))
    assert [word for word in ALIASES if f"`{word}`" not in page] == []


@pytest.mark.parametrize("verb", ALL, ids=" ".join)
def test__help__has_a_short_and_a_long_option(verb: tuple[str, ...]) -> None:
    assert quaestor(*verb, "-h") == quaestor(*verb, "--help")


def test__overview__names_every_verb_on_one_screen() -> None:
    lines = quaestor("--help").out.splitlines()
    assert (len(lines) <= 40, max(map(len, lines)) <= 80) == (True, True)
    assert set(COMMANDS) <= set(re.findall(r"[\w-]+", "\n".join(lines)))


@pytest.mark.parametrize("words", [(), ("registry",)])
def test__no_command__shows_the_help_alone(words: tuple[str, ...]) -> None:
    answer = quaestor(*words)
    # Older versions of click print it to standard output.
    assert answer.out + answer.err == quaestor(*words, "--help").out


@pytest.mark.parametrize(
    ("words", "same"),
    [
        (("help",), ("--help",)),
        (("help", "help"), ("--help",)),
        (("help", "restart"), ("restart", "--help")),
        (("help", "registry", "list"), ("registry", "list", "--help")),
        (("help", "ps"), ("status", "--help")),
        (("-V",), ("--version",)),
        (("describe", "--help"), ("explain", "--help")),
        (("RELOAD", "--help"), ("apply", "--help")),
    ],
)
def test__word_of_another_tool__does_the_same(words: tuple[str, ...], same: tuple[str, ...]) -> None:
    answer = quaestor(*words)
    assert answer == quaestor(*same)
    assert answer.code == 0


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("ps aux", "status"), ("ls -la Worker", "status Worker"), ("tail -20 W/1 -F", "logs -n20 W/1 -f")],
)
def test__arguments_of_another_tool__mean_the_same(typed: str, meant: str) -> None:
    with click.Context(root) as context:
        name, command, arguments = root.resolve_command(context, typed.split())
    assert command is not None
    assert [name, *arguments] == meant.split()


TOOLS = {
    "supervisorctl": "add exit fg maintail pid quit remove reread update avail clear",
    "systemctl": "list-units is-active show cat kill reset-failed enable disable mask edit daemon-reload poweroff",
    "docker": "run build pull images inspect kill pause unpause rm stats port diff update login",
    "kubectl": "get delete rollout autoscale cordon uncordon cluster-info port-forward edit set patch",
    "pm2": "list monit flush delete startup save resurrect sendSignal jlist env",
    "circusctl": "incr decr dstats listen listsockets numprocesses options reloadconfig rm",
    "consul": "members monitor maint leave force-leave kv lock services validate agent",
}


@pytest.mark.parametrize("tool", TOOLS)
def test__word_without_a_command__is_answered_and_not_only_similar(tool: str) -> None:
    for word in TOOLS[tool].split():
        answer = quaestor(word)
        assert (answer.code, answer.out) == (2, "")
        assert f"there is no command {word!r}: " in answer.err
        assert "did you mean" not in answer.err
        assert "lists all of them" not in answer.err


def test__answers_for_other_tools__name_valid_commands() -> None:
    named = {line for answer in OTHER_TOOLS_COMMANDS_BY_HINT for line in re.findall(r"`quaestor ([^`]+)`", answer)}
    assert len(named) > 20
    for line in named - {"help COMMAND", "help"}:
        parse(shlex.split(line.replace(" N", " 3").replace("HOST:PORT", "localhost:1")))


def test__mistyped_verb__never_leads_to_another_one_that_acts() -> None:
    verbs = {*COMMANDS, *ALIASES, "help"}
    acting = {"apply", "chaos", "cluster", "down", "drain", "load-balancer", "restart", "scale", "start", "stop"}
    for verb in verbs:
        for typed in _mistyped(verb) - verbs:
            named = set(re.findall(r"quaestor ([\w-]+)", suggest_command(typed, verbs)))
            assert verb in named or not named & acting, typed


def _mistyped(verb: str) -> set[str]:
    """Return a verb with two letters swapped, one missing, one doubled, or one wrong."""
    places = range(len(verb))
    return {
        *(verb[:at] + verb[at + 1 : at + 2] + verb[at] + verb[at + 2 :] for at in places),
        *(verb[:at] + verb[at + 1 :] for at in places),
        *(verb[:at] + verb[at] + verb[at:] for at in places),
        *(verb[:at] + letter + verb[at + 1 :] for at in places for letter in string.ascii_lowercase),
    } - {""}


@pytest.mark.parametrize(
    ("typed", "answer"),
    [
        ("statu", "there is no command 'statu': did you mean `quaestor status`?"),
        ("restrat", "did you mean `quaestor restart`?"),
        ("tsop", "did you mean `quaestor top` or `quaestor stop`?"),
        ("xyzzy", "`quaestor help` lists all of them"),
        ("logs --limit 5", "there is no option '--limit': did you mean `--lines`?"),
        ("status --json", "did you mean `-o json`?"),
        ("status --wach", "did you mean `--watch`?"),
        ("stop --all", "did you mean `all`?"),
        ("stop", "Missing argument 'SELECTOR...': `all` names every member"),
        ("down Worker", "`quaestor stop MEMBER` stops a member"),
        ("kill Web", "`quaestor signal TERM MEMBER` sends a signal"),
        ("reload Web", "`quaestor signal HUP AGENT`"),
        ("signal -9 Web", "the signal comes first, without a dash"),
        ("signal Web HUP", "'Web' is no signal"),
        ("exec -it Web -- sh", "always gets the terminal"),
        ("exec Web sh -c true", "write one agent, then `--`, then the command"),
        ("console", "`quaestor exec AGENT -- sh`"),
        ("check conf", "-c names the configuration directory"),
        ("cluster conf", "-c names the configuration directory"),
        ("cluster status", "did you mean `quaestor status`?"),
        ("cluster stop", "did you mean `quaestor down`?"),
        ("wait --timeout abc", "'abc' is not a valid number"),
        ("Worker/2", "a command comes first, such as `quaestor explain MEMBER`"),
        ("--cluster demo status", "options follow the command"),
    ],
)
def test__wrong_command_line__says_what_to_type(typed: str, answer: str) -> None:
    found = quaestor(*typed.split())
    assert (found.code, found.out) == (2, "")
    assert answer in found.err


def test__option_that_only_resembles_another__gets_no_suggestion() -> None:
    assert quaestor("down", "--file").err.endswith("there is no option '--file'\n")
    assert quaestor("restart", "--wait").err.endswith("there is no option '--wait'\n")


def test__count_that_is_no_number__has_a_plain_message() -> None:
    answer = quaestor("scale", "Worker", "many")
    assert answer.code == 2
    assert "'many' is not a valid number" in answer.err


def test__count_that_may_mean_one_more__is_refused() -> None:
    answer = quaestor("scale", "Worker", "+1")
    assert answer.code == 2
    assert "'+1' is not valid; write the new total number of members" in answer.err


def test__subcommands_of_hosts__are_all_kept_out_of_the_launcher() -> None:
    assert {each[1] for each in ALL if each[0] == "hosts" and each[1:]} == HOSTS_SUBCOMMANDS
