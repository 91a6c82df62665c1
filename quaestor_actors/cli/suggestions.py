"""Suggests what to type in place of an unknown command or option.

Operators often type the commands of supervisorctl, systemctl, docker, kubectl, pm2, circusctl or consul. Such a word
gets a hint of its own, so that it is not "corrected" to a similar `quaestor` command that could do harm.
"""

from __future__ import annotations

import re
import string
from collections.abc import Collection, Iterable, Sequence

import click

_MUTATING_COMMANDS = frozenset(
    {"apply", "chaos", "cluster", "down", "drain", "install-service", "load-balancer", "reload", "restart", "scale"}
    | {"exec", "run-now", "shutdown", "signal", "start", "stop", "up"}
)
"""The commands that change a cluster. They are suggested only for a word with one typo, not with two."""

_MIN_LENGTH_FOR_TWO_TYPOS = 6
"""The minimum length of a mistyped command for which suggestions tolerate two typos.

With two typos, a shorter word would match too many unrelated commands.
"""

OTHER_TOOLS_COMMANDS_BY_HINT = {
    "`quaestor status` shows the members, and `quaestor explain MEMBER` all about one": (
        "list show get info stat state st l slist jlist prettylist pid pids id port ports member processes process "
        "units jobs container containers pods pod agent agents avail cluster-info clusters sysinfos numprocesses "
        "numwatchers list-units list-unit-files list-jobs list-sockets listsockets node nodes"
    ),
    "`quaestor status` shows the members, and `quaestor hosts` the hosts": "members list-machines machines datacenters",
    "`quaestor tree` shows the actors, and the members below their agents": "list-dependencies pstree dependencies",
    "`quaestor cluster` runs a cluster, and with --detach in the background": (
        "launch boot daemon daemonize resurrect compose foreground"
    ),
    "`quaestor init -- python server.py {Port}` writes a configuration, and `quaestor cluster` runs it": (
        "run serve new create generate ecosystem setup"
    ),
    "`quaestor down` stops the cluster": "exit quit halt poweroff leave kill-server teardown",
    "`quaestor stop MEMBER` stops a member, and `quaestor down` stops the cluster": (
        "end terminate destroy abort term close"
    ),
    "`quaestor signal TERM MEMBER` sends a signal, `quaestor stop MEMBER` stops a member, and `quaestor down` all": (
        "kill pkill killall"
    ),
    "change the configuration file: the cluster follows it, and `quaestor apply` waits for that": (
        "update add remove rm delete del edit set unset multiset configure deploy patch replace label annotate taint "
        "set-property daemon-reload daemon-reexec reloadconfig refresh rename options globaloptions "
        "set-environment unset-environment import-environment env show-environment environment"
    ),
    "`quaestor rollback` restores a previous configuration, and `quaestor history` lists them": (
        "revert undo revisions"
    ),
    "`quaestor start MEMBER` starts a member, or puts a drained one back": (
        "undrain uncordon resume unpause continue thaw reset-failed retry unmask activate"
    ),
    "`quaestor hosts remove HOST` removes a host": "force-leave",
    "`quaestor hosts rebalance` spreads the floating members": "rebalance",
    "`quaestor hosts rotate-cookie` changes the cookie": "rotate-cookie keyring",
    "`quaestor drain MEMBER` takes a member out of discovery, and it stays up": "cordon pause suspend freeze maint",
    "`quaestor stop MEMBER` stops a member until you start it": "mask deactivate",
    "`quaestor restart MEMBER` restarts a member, and `quaestor restart AGENT --rolling` one after the other": (
        "reboot bounce recycle rollout respawn try-restart condrestart reload-or-restart try-reload-or-restart "
        "force-reload startorrestart startorreload startorgracefulreload graceful redeploy kickstart cycle"
    ),
    "`quaestor run-now JOB` runs a job at once, and `quaestor status` shows its next run": (
        "trigger cron crontab timers list-timers schedule"
    ),
    "`quaestor scale AGENT N` changes the number of members": "replicas resize incr decr autoscale instances",
    "`quaestor signal HUP MEMBER` sends a signal to a member": "sendsignal send-signal hup sighup usr1 usr2",
    "`quaestor exec AGENT -- sh` runs a shell with the user, the directory and the variables of an agent": (
        "ssh shell sh bash enter console ipython nsenter execute"
    ),
    "members are plain processes of this machine: `quaestor status` shows their pids": (
        "attach fg debugger cp send port-forward"
    ),
    "`quaestor plan` shows what the configuration would change": "diff dry-run preview reread",
    "`quaestor check` names the configuration files, and checks them": (
        "validate verify lint test config conf configtest cat"
    ),
    "`quaestor top` watches the members": (
        "monitor monit imonit sysmonit stats dstats htop profile metrics profile:mem profile:cpu"
    ),
    "`quaestor api --page` prints a link to the web page, and `quaestor top` watches the members in a terminal": (
        "dashboard dash page web webui ui gui browser"
    ),
    "`quaestor status -w` keeps showing the members, and `quaestor events -f` each change": "watch follow listen",
    "`quaestor logs MEMBER` shows the output of a member": "log output less maintail stdout stderr head",
    "logs are rotated without a command: `logMaxMegabytes` sets their size": (
        "clear flush logrotate reloadlogs reloadlogssilently rotate clean prune truncate"
    ),
    "`quaestor calls` shows single calls": "requests queue slowlog",
    "`quaestor events` shows what has happened": "journal journalctl event audit changes",
    "`quaestor explain MEMBER` shows the state of a member, the reason, and what to do": (
        "inspect why reason detail details desc"
    ),
    "`quaestor status` shows which members fail, why, and what to do": (
        "failed failing failures failure errors error problems problem issues is-failed wrong"
    ),
    "`quaestor wait MEMBER --timeout 0` exits with 0 if the member serves": (
        "is-active is-running is-system-running ready"
    ),
    "`quaestor health HOST:PORT` asks a server whether it serves": "healthcheck health-check ping probe alive rtt",
    "`quaestor install-service` writes a unit for systemd, and `systemctl enable` has it start at boot": (
        "enable disable reenable is-enabled install uninstall startup unstartup systemd unit autostart save dump "
        "preset service"
    ),
    "`quaestor discover SERVICE` asks the balancer where a service is": (
        "lookup resolve find dig locate best endpoint endpoints where dns search expose proxy"
    ),
    "`quaestor registry list` shows the registered services": "services catalog registrations",
    "the cluster registers its members itself; `quaestor registry remove SERVICE HOST:PORT` removes an old entry": (
        "register deregister unregister"
    ),
    "`quaestor peers` shows groups of services and their leaders, and `quaestor peers hand-over GROUP` changes one": (
        "leader leaders elect election promote failover switchover lock operator group groups"
    ),
    "`quaestor hosts admit a2 10.0.0.8` adds a host": "admit connect link peering",
    "`quaestor silence AGENT --for 2h` holds back alerts, and `quaestor silence AGENT --end` ends that": (
        "mute unmute snooze hush ack acknowledge downtime silences unsilence"
    ),
    "`quaestor logs --grep PATTERN` searches the output of members": "grep egrep",
    "`quaestor doctor` finds problems on this machine": (
        "diagnose fix repair debug diag report troubleshoot rescue emergency certificate tls"
    ),
    "`quaestor version` shows the versions": "about whoami",
    "`quaestor help` lists the commands, and `quaestor help COMMAND` explains one": "man usage examples commands",
    "quaestor runs plain processes, so it has no images, volumes or networks": (
        "build pull push image images rmi tag commit volume volumes network export import publish manifest builder "
        "checkpoint context plugin stack swarm trust secret package"
    ),
    "the registry is in etcd, and `etcdctl` reads its keys": "kv put",
    "`quaestor backup FILE` saves shared states and the records of jobs": "snapshot",
    "commands need no authentication: they find your user's clusters on this machine": "login logout auth acl open",
}
"""The command names of other tools, keyed by the hint that names the `quaestor` equivalent."""

_COMMAND_HINTS = {word: instead for instead, words in OTHER_TOOLS_COMMANDS_BY_HINT.items() for word in words.split()}

_FOREIGN_OPTIONS = {
    "--lines": "--tail --number --num --limit --count --last",
    "--count": "--number --num --replicas --processes --instances --scale",
    "-c": "--config --configuration --conf --config-file --file --directory --dir -f",
    "-o json": "--json --format",
    "-o wide": "--wide --verbose --long -v -l",
    "--watch": "--follow -f",
    "--follow": "--watch -w",
    "--detach": "--daemon --daemonize --background --detached",
    "--cluster": "--name --project --project-name --namespace --context",
    "--grep": "--search --filter --match --regex --regexp --pattern -e",
    "--for": "--duration --time",
    "--rolling": "--graceful --one-by-one",
    "--yes": "--force --assume-yes --no-confirm",
    "--times": "--timestamps --timestamp --time -t",
    "all": "--all -a",
}
"""The option names of other tools, keyed by the equivalent `quaestor` option."""

_SHOW_ALL_ARGUMENTS = frozenset({"aux", "ax", "-a", "-A", "-e", "-ef", "-l", "-la", "-al", "--all"})
"""The "show all" arguments of `ps` and `ls`, which `quaestor ps` and `quaestor ls` ignore."""

_EXTRA_ARGUMENT_HINTS = {
    "down": "`quaestor stop MEMBER` stops a member",
    "apply": (
        "`quaestor signal HUP AGENT` sends the signal by which many servers reload, and "
        "`quaestor restart AGENT --rolling` restarts the members one after the other"
    ),
    "tree": "`quaestor status MEMBER` shows one member",
    "schema": "--file names the kind of file",
    **dict.fromkeys(
        ("cluster", "load-balancer", "check", "plan", "doctor", "install-service", "chaos"),
        "-c names the configuration directory",
    ),
}
"""The hint to print when a command that takes no arguments is given one, by command."""

_UNKNOWN_OPTION_HINTS = {
    "signal": "the signal comes first, without a dash, such as `quaestor signal HUP MEMBER`",
    "exec": "the command follows `--`, and always gets the terminal, such as `quaestor exec AGENT -- ls -l`",
}
"""The hint to print when a command is given an option that resembles none of its own, by command."""

_AFTER_CLUSTER = {
    "start": "cluster",
    "run": "cluster",
    "up": "cluster",
    "stop": "down",
    "restart": "restart all",
}
"""The command to suggest when a user types `quaestor cluster WORD`, by WORD.

Users of docker and kubectl type `cluster stop`, for example, and mean `down`. A WORD that is itself the right
command needs no entry.
"""

_NUMBER_NAME = re.compile(r"valid (?:float|integer)(?: range)?")
"""What click calls a number in its error messages."""


def suggest_command(word: str, commands: Iterable[str]) -> str:
    """Return a hint that says what to type instead of an unknown word, which is in lower case."""
    if word in _COMMAND_HINTS:
        return _COMMAND_HINTS[word]
    if re.fullmatch(r"[^/]+/\d+(@.+)?", word):
        return "a command comes first, such as `quaestor explain MEMBER`"
    known = set(commands)
    typos = _list_typos(word)
    near = sorted(known & typos, key=lambda command: (command in _MUTATING_COMMANDS, command))
    if not near and len(word) >= _MIN_LENGTH_FOR_TWO_TYPOS:
        near = sorted(command for command in known - _MUTATING_COMMANDS if typos & _list_typos(command))
    if near:
        return f"did you mean {' or '.join(f'`quaestor {command}`' for command in near)}?"
    return "`quaestor help` lists all of them"


def translate_arguments(word: str, arguments: list[str]) -> list[str]:
    """Translate the arguments of another tool's command, such as `ps aux`, to those of its equivalent here."""
    if word in {"ps", "ls"}:
        return [each for each in arguments if each not in _SHOW_ALL_ARGUMENTS]
    if word == "tail":
        return ["-f" if each == "-F" else re.sub(r"^-(\d+)$", r"-n\1", each) for each in arguments]
    return arguments


def suggest_option(option: str, known: Collection[str]) -> str:
    """Return a "did you mean" hint for an unknown option, or an empty string if no option is similar.

    `known` has the options of the command, and `all` if it takes selectors.
    """
    same = [
        ours
        for ours, theirs in _FOREIGN_OPTIONS.items()
        if ours.partition(" ")[0] in known and option in theirs.split()
    ]
    near = same
    if not same and option.startswith("--"):
        typos = _list_typos(option)
        near = sorted(each for each in known if each in typos or each.startswith(option))
    return f"did you mean {' or '.join(f'`{each}`' for each in near)}?" if near else ""


def with_hint(error: click.UsageError) -> click.UsageError:
    """Return a usage error extended with a hint about what to type instead, if one is known.

    Click's own suggestions are left out: `--force` for `--file`, and `--no-wait` for `--wait`.
    """
    if error.ctx is None:
        return error
    parameters = error.ctx.command.get_params(error.ctx)
    takes_selectors = any(each.name == "selectors" for each in parameters)
    if isinstance(error, click.NoSuchOption):
        options = [each for each in parameters if isinstance(each, click.Option)]
        known = [name for each in options for name in each.opts if name not in getattr(each, "old_spellings", ())]
        what = f"there is no option {error.option_name!r}"
        found = suggest_option(error.option_name, [*known, "all"] if takes_selectors else known)
        found = found or _UNKNOWN_OPTION_HINTS.get(str(error.ctx.info_name), "")
        if not found and error.ctx.parent is None:
            found = "options follow the command, such as `quaestor status --cluster NAME`"
    elif isinstance(error, click.MissingParameter):
        what = error.format_message().removesuffix(".")
        found = "`all` names every member" if error.param is not None and error.param.name == "selectors" else ""
    elif "unexpected extra argument" in error.message:
        what = error.message
        found = _suggest_for_extra(error.ctx, what.partition("(")[2].rstrip(")").split())
    elif isinstance(error, click.BadParameter):
        what, found = _NUMBER_NAME.sub("valid number", error.format_message()), ""
    else:
        return error
    return click.UsageError(f"{what}: {found}" if found else what, error.ctx)


def _suggest_for_extra(context: click.Context, words: Sequence[str]) -> str:
    command, root = str(context.info_name), context.find_root()
    if command == "cluster" and isinstance(root.command, click.Group):
        meant = _AFTER_CLUSTER.get(words[0], words[0])
        if meant in _AFTER_CLUSTER.values() or meant in root.command.list_commands(root):
            return f"did you mean `quaestor {meant}`?"
    return _EXTRA_ARGUMENT_HINTS.get(command, "")


def _list_typos(word: str) -> set[str]:
    """Return all words that differ from a word by one character: a swapped, missing, additional or wrong one."""
    parts = [(word[:at], word[at:]) for at in range(len(word) + 1)]
    alphabet = f"{string.ascii_lowercase}-"
    return {
        *(left + right[1] + right[0] + right[2:] for left, right in parts if len(right) > 1),
        *(left + right[1:] for left, right in parts if right),
        *(left + char + right for left, right in parts for char in alphabet),
        *(left + char + right[1:] for left, right in parts if right for char in alphabet),
    }
