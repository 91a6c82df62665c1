"""What an operator can do about a member that fails: pure functions.

The cluster knows no more than the reason. Where that leaves several causes, a remedy names them, or says "probably".
"""

from __future__ import annotations

import re

from quaestor_actors.core.held_calls import OVERRUN, remove_held_calls

DISK_ERROR_REMEDY = "free some space, or mount the disk again; the cluster recovers by itself"

_SLOW_START_REMEDY = "if {agent} only starts slowly, raise its `startupWaitSeconds`"

_CONNECTION_REMEDIES = (
    (
        r"Hostname Verification|Peer name|(Hostname|IP address) mismatch",
        "set `hostName` of {agent} to the name in its certificate, or reissue the certificate for that `hostName`",
    ),
    (
        r"certificate has expired|certificate is not yet valid",
        "renew the certificate of {agent}, unless this machine's clock is wrong; it then serves by itself",
    ),
    (
        r"CERTIFICATE.VERIFY.FAILED|BAD_SIGNATURE|certificate is not accepted",
        "probably the CA of the certificate of {agent} is unknown: name it in `caCertificateFile`",
    ),
    (
        r"WRONG.VERSION.NUMBER",
        "{agent} does not speak TLS: remove its `useTLS`, or give the program a certificate",
    ),
    (
        r"answers in HTTP/1|http1\.x server",
        "set `probe: http` for {agent}; if it also serves gRPC, have gRPC listen on {{Port}}, and check its `useTLS`",
    ),
    (
        r"does not answer in HTTP/2|Failed parsing HTTP/2",
        "if {agent} is not a gRPC server, set its `probe` to http or tcp; if it speaks TLS, set its `useTLS`",
    ),
    (
        r"Socket closed|Connection reset",
        "if {agent} speaks TLS, set its `useTLS`; if not gRPC, change its `probe`; otherwise read its output",
    ),
    (
        r"Name or service not known|name resolution|DNS resolution|No route to host|Network is unreachable",
        "correct `hostName` of {agent}, or repair the name service or the route to it",
    ),
)
"""The remedies for a health check that could not connect to the member, whether that has served before or not."""

_ANSWER_REMEDIES = (
    (
        r"does not implement grpc.health|requires authentication for grpc.health",
        "let {agent} answer health checks, or set its `probe` to tcp",
    ),
    (
        r"is unknown to the server$",
        "correct `serviceNames` of {agent}, have the program report the health of that name, or set its `probe` to tcp",
    ),
    (
        r"^GET .* is answered with status (401|403|404|405)$",
        "set `probePath` of {agent} to a path that it answers without credentials",
    ),
    (
        r"^the answer is not HTTP|closed the connection without an answer$",
        "if {agent} speaks TLS, set its `useTLS`; if not HTTP, change its `probe`; otherwise read its output",
    ),
    (
        r"^the command cannot be run",
        "correct `probeCommand` of {agent}, or install its program",
    ),
    (
        r"^the command exited with code 12[67]\b",
        "probably `probeCommand` of {agent} needs a program that is missing or not executable: run it by hand",
    ),
)
"""The remedies for a health check that does not fit the program."""

_FILE_SYSTEM_REMEDY = (
    r"(^|: )/.* does not answer",
    "bring its file system back, and {agent} recovers; `umount -l` also stops the agents that are defined on it",
)

_LATE_START_REMEDIES = (
    _FILE_SYSTEM_REMEDY,
    (
        r"^waits for ",
        "find out why that process does not end; {agent} starts when it has ended",
    ),
    (
        r"Connection refused \(|does not listen",
        _SLOW_START_REMEDY + "; otherwise make it listen on its `hostName` and {{Port}}",
    ),
    (
        r"^no answer within",
        _SLOW_START_REMEDY + "; otherwise it hangs: its output says what it did last",
    ),
    (
        r"has not sent READY=1",
        _SLOW_START_REMEDY + "; if it never sends that, choose another `probe`",
    ),
    (
        r"^the command ",
        _SLOW_START_REMEDY + "; otherwise read its output, and run its `probeCommand` by hand",
    ),
    (
        r"",
        _SLOW_START_REMEDY + "; otherwise its output may say what it waits for",
    ),
)
"""The remedies for a member that did not serve in time, by the result of its last health check."""

_FAILED_CHECK_REMEDIES = (
    (
        r"(Connection refused|does not listen.*) \(connection to ",
        "{agent} runs, but nothing listens on its `hostName` and {{Port}}: its output may say why",
    ),
    (
        r"^(no answer within|accepts connections, but|answered no|it has sent no WATCHDOG)",
        "{agent} hangs or has too much to do: its output says what it did last",
    ),
    (
        r"^the command (exited|was killed|did not end)",
        "either {agent} is unhealthy, or its `probeCommand` is wrong: run that by hand",
    ),
    (
        r"\(connection to |^GET .* is answered with|says NOT_SERVING$|^the (server answers|health check failed)",
        "{agent} fails its health check: its output may say why",
    ),
)
"""The remedies for the other failed health checks."""

_CLUSTER_REMEDIES = (
    (
        r"calls failed, and \d+ of \d+ on other members$",
        "other members of {agent} fail fewer calls: look for the errors in its output, and for what differs from them",
    ),
    (
        r"^(its supervisor|the prober) does not answer",
        "wait: an actor that hangs is replaced, and the members keep running; system.log may have the reason",
    ),
    (
        r"the name service for .* does not answer",
        "repair the name service; {agent} then starts by itself",
    ),
    _FILE_SYSTEM_REMEDY,
    (
        r"took longer than maxRunSeconds",
        "raise `maxRunSeconds` of {agent} if it only needs more time; otherwise find out where it hangs",
    ),
    (
        r"^run \d+ (was missed|failed[^:]*: lost)",
        "run {agent} by hand if that work is still needed; `missedRuns: catch_up` makes up for missed times by itself",
    ),
    (
        r"^run \d+ ended with an unknown result",
        "see in the output of {agent} whether it has done its work; the next run that succeeds ends this problem",
    ),
    (
        r"there is no envFile",
        "create that file with mode 600, or correct `envFile` of {agent}; it then starts by itself",
    ),
    (
        r"^port \d+ is taken by pid (?P<pid>\d+)",
        "end that process if nobody needs it (kill {pid}), or give {agent} other `ports`",
    ),
    (
        r"^port \d+ is taken by a (closed )?connection",
        "wait for the end of that connection, or give {agent} `ports` outside net.ipv4.ip_local_port_range",
    ),
    (
        r"^no port is available",
        "correct `hostName` of {agent} if it is not an address of this machine, or free a port, or widen `memberPorts`",
    ),
    (
        r"the disk of .* (is full|has no inodes left)",
        "make room on that disk; if that was the cause, {agent} then recovers by itself",
    ),
    (
        r"the disk of .* is read-only|nothing can be written in|^cannot write its output",
        "make the log directory writable for the cluster's user",
    ),
    (
        r"reached its memoryLimitMegabytes",
        "raise `memoryLimitMegabytes` of {agent}, or have it use less; its children and its files in memory count, too",
    ),
    (
        r" of CPU time, and its limit is ",
        "probably the kernel has ended it at that limit: raise or remove `cpu` in `rlimits` of {agent}",
    ),
    (
        r"killed for memory",
        "give {agent} more memory (machine, control group or `rlimits`), or have it use less",
    ),
    (
        # The second word is that of earlier versions.
        r"there is no (directory|folder)|cannot enter the working directory",
        "create or mount that directory, or correct `workingDirectory` of {agent}; it then starts by itself",
    ),
    (
        r"^Too many open files: /",
        "start the cluster with a higher limit of open files: ulimit -n, or LimitNOFILE= in its unit",
    ),
    (
        r"^there is no user |^only root can start",
        "correct `user` of {agent}: the user must exist, and the cluster must run as root",
    ),
    (
        r"^its limit \w+: |^the system refuses",
        "lower `rlimits` of {agent}, or start the cluster with the right to set them and its `user`",
    ),
    (
        r"the first line of .* ends with CRLF",
        "save the script with LF line ends; {agent} then starts by itself",
    ),
    (
        r"there is no program .* which the first line",
        "install that program, or correct the first line of the script; {agent} then starts by itself",
    ),
    (
        r"there is no program",
        "install that program, or correct `executablePath` of {agent}; it then starts by itself",
    ),
    (
        r"^/.* is not executable$",
        "make it executable (chmod +x), or correct `executablePath` of {agent}; it then starts by itself",
    ),
    (
        r"its loader|built for another system",
        "probably the program or its interpreter was built for another system: install a build for this machine",
    ),
)
"""The remedies for what the cluster has found out itself."""

_OUTPUT_REMEDIES = (
    (
        r"\\r['\u2019]|\^M: bad interpreter",
        "a script or another file of {agent} probably has CRLF line ends: save it with LF",
    ),
    (
        r"cannot open shared object file",
        "install that library, or add its directory to LD_LIBRARY_PATH (`environmentVariables` of {agent})",
    ),
    (
        r"No module named|ModuleNotFoundError",
        "install the module for the Python that runs {agent}, or correct its `executablePath` or `workingDirectory`",
    ),
    (
        r"Cannot find (module|package) '[^./]",
        "install the packages of {agent}, or correct the module's name",
    ),
    (
        r"port( \d+)? is taken|(address|port \d+ (is|was)) already in use|Connection in use|EADDRINUSE",
        (
            "either a process has the port (`ss -ltnp` as root names it), or a Unix socket's file is left over: end "
            "or remove that, or give {agent} other `ports`; a port that is fixed in the program must become {{Port}}"
        ),
    ),
    (
        r"Failed to bind",
        "either the port is taken, or {agent} may not use that port or address: see `ss -ltnp`, and its output",
    ),
    (
        r"no space left|disk quota exceeded",
        "make room on the disk that {agent} writes to: `df` and `df -i` show which one is full",
    ),
    (
        r"out of memory|OutOfMemory|MemoryError|Cannot allocate memory|bad_alloc",
        "give {agent} more memory (its own option such as -Xmx, `rlimits`, or the machine), or have it use less",
    ),
    (
        r"too many open files|EMFILE",
        "raise `rlimits: {{nofile: N}}` of {agent}, unless it forgets to close files",
    ),
    (
        r"\benv: ['\u2018][^\s'\u2019]+\s[^'\u2019]*['\u2019]: No such file",
        "`env` takes all those words as one name: in the first line of a script, write `env -S` before them",
    ),
    (
        r"command not found|\benv: \S+: No such file",
        "install that program, or add its directory to PATH (`environmentVariables` of {agent})",
    ),
    (
        r"Exec format error",
        "begin a script with `#!`, without a byte order mark; of any other program, install a build for this machine",
    ),
    (
        r"can't open file|Cannot find module '/|Unable to access jarfile",
        "probably a path in `commandLineArguments` of {agent} is wrong; a relative one starts at `workingDirectory`",
    ),
    (
        r"\bconnect(ion|ing)? to .*no such file|\bconnect:? (ENOENT|no such file)",
        "start the server that {agent} connects to, or correct the path of its socket",
    ),
    (
        r"no such file|FileNotFoundError|ENOENT|Cannot find module",
        "create the file that the program needs, or correct the path that {agent} gets",
    ),
    (
        r"Permission denied|PermissionError|EACCES",
        "grant that permission; for a file or a port, the `user` of {agent} needs it",
    ),
    (
        r"Name or service not known|name resolution|getaddrinfo|\bENOTFOUND",
        "correct the host name that {agent} uses, or repair the name service",
    ),
    (
        r"Connection refused|ECONNREFUSED|No route to host|Network is unreachable",
        "start the server that {agent} connects to, or correct its address or the network to it",
    ),
    (
        r"certificate",
        "check the certificates that {agent} presents and trusts: their files, names, dates and CAs",
    ),
    (
        r"timed out|TimeoutError|TimeoutException|ETIMEDOUT|deadline.exceeded",
        "probably a server that {agent} connects to does not answer: see whether it works",
    ),
)
"""The remedies for errors in a program's output, and for those of the system at its start."""

_EXIT_REMEDIES = (
    (
        r"^killed by (SIG(KILL|TERM|INT|HUP|QUIT|USR|RTM)|signal \d)",
        "probably a person or another program killed it; the system journal may show who did",
    ),
    (
        r"^killed by SIG(SEGV|BUS|ILL|FPE|ABRT|TRAP)",
        "probably a crash in native code: `coredumpctl` may have more; try the previous version of {agent}",
    ),
    (
        r"^killed by SIG",
        "see in signal(7) what sends that signal, such as a limit in `rlimits` of {agent}, or a closed connection",
    ),
    (
        r"^exited with code 0",
        (
            "if {agent} ends after some tasks to be started again, set its `stableSeconds` and `settleSeconds` below "
            "the time for which it serves; if it starts a daemon, have it stay in the foreground; if its work is done, "
            "set `restart: transient`"
        ),
    ),
    (
        r"^exited with code",
        "no error was found at the end of the output of {agent}: look further up, or in a log of its own",
    ),
)
"""The remedies for a process that has ended without a known error."""

_JOB_PREFIX = re.compile(r"run \d+ failed[^:]*: ")
_LATE_START = re.compile(r"(?:^|; )did not serve within ")
_FAILED_CHECK = re.compile(r"(?:^|; )(?:did not serve within |unhealthy\b)")
_EXIT = re.compile(r"; (?:exited with code|killed by) ")


def suggest_remedy(reason: str, agent: str) -> str:
    """Return the advice for a member's failure. `reason` has the cause, how the process ended, and what followed."""
    if OVERRUN.match(reason):
        return (
            f"see in the output of {agent} where the call was stuck; if it only takes so long, raise `maxCallSeconds`"
        )
    # The last output is quoted only if it names no error, so its words are no evidence.
    reason = remove_held_calls(reason).partition(" (last output: ")[0]
    ending = _EXIT.search(reason)
    # A process that the cluster has stopped for a failed check has an end, too.
    is_program_error = ending is not None and _FAILED_CHECK.search(reason, 0, ending.end()) is None
    cause = reason[: ending.start()] if ending is not None and is_program_error else reason.partition("; ")[0]
    if remedy := _find_remedy(_select_remedies(reason, cause, is_program_error=is_program_error), cause, agent):
        return remedy
    if is_program_error:
        return f"correct the program or the settings of {agent}: its output has the whole error"
    if found := _JOB_PREFIX.match(reason):
        return suggest_remedy(reason[found.end() :], agent)
    return f"look for the cause in the events and the output of {agent}"


def _find_remedy(remedies: tuple[tuple[str, str], ...], cause: str, agent: str) -> str | None:
    for pattern, text in remedies:
        if found := re.search(pattern, cause, re.IGNORECASE):
            return text.format(agent=agent, **found.groupdict())
    return None


def _select_remedies(reason: str, cause: str, *, is_program_error: bool) -> tuple[tuple[str, str], ...]:
    """Return the remedies that may fit a reason, each with a pattern of its cause. The first one that matches counts.

    The same words mean different things from a health check and from the program: who was refused, and by whom.
    """
    if is_program_error or cause.startswith(("port ", "run ")):
        return (*_CLUSTER_REMEDIES, *_OUTPUT_REMEDIES)
    of_probe = (*(_CONNECTION_REMEDIES if "(connection to " in cause else ()), *_ANSWER_REMEDIES)
    if _LATE_START.search(reason):
        return (*of_probe, *_LATE_START_REMEDIES)
    return (*of_probe, *_FAILED_CHECK_REMEDIES, *_CLUSTER_REMEDIES, *_OUTPUT_REMEDIES, *_EXIT_REMEDIES)


def suggest_etcd_remedy(reason: str) -> str:
    """Return advice for a registry that cannot use its etcd, or "" if none is known."""
    if "Connection refused" in reason:
        return "start that etcd, or correct its address"
    return "that etcd hangs or has no majority, or the network to it is down" if "no answer" in reason else ""


def suggest_start_remedy(reason: str, agent: str) -> str:
    """Return the advice for a member that is still starting. Waiting seldom helps if it answers its check wrongly."""
    if remedy := _find_remedy(_ANSWER_REMEDIES, reason.removeprefix("starting: "), agent):
        return f"unless it is still loading: {remedy}"
    return f"wait for its start; the output of {agent} may say what it waits for"


def suggest_withheld_remedy(reason: str) -> str:
    """Return what to do about a member that serves, and that a balancer gives no calls."""
    if "no load report within" in reason:
        return "open its port to all balancers in the firewall; if it is open, remove its max_concurrent_streams"
    if "request capacity is 0" in reason:
        return "have it report a capacity above 0; to take a member out of service, use `quaestor drain`"
    if "NOT_SERVING" in reason or "unknown to the server" in reason:
        return "have its gRPC health service say SERVING for each of its serviceNames"
    if "WRONG_VERSION_NUMBER" in reason:
        return "it speaks plain text; turn on TLS in the program, or remove `useTLS` of its agent"
    reach = "let the balancers of all hosts reach its port: check the firewall, its hostName and its TLS files"
    if "no answer within" in reason:
        return f"if its process hangs, which `probe: tcp` does not notice, restart it; otherwise {reach}"
    return reach
