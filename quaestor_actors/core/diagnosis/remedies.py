"""What an operator can do about a member that fails: pure functions.

The cluster knows no more than the reason and the last output, so a remedy is what helps most often.
"""

from __future__ import annotations

import re

DISK_ERROR_REMEDY = "free some space, or mount the disk again; the cluster recovers by itself"

_HEALTH_CHECK_REMEDIES = (
    (
        r"Hostname Verification|Peer name",
        "set `hostName` of {agent} to the name in its certificate, or renew that for `hostName`",
    ),
    (
        r"certificate has expired|certificate is not yet valid",
        "renew the certificate of {agent}; it then serves by itself",
    ),
    (
        r"CERTIFICATE.VERIFY.FAILED|BAD_SIGNATURE",
        "name the CA that signed the certificate of {agent} in its `caCertificateFile`",
    ),
    (
        r"WRONG.VERSION.NUMBER",
        "{agent} does not speak TLS: remove its `useTLS`, or give the program a certificate",
    ),
    (
        r"Socket closed",
        "if {agent} speaks TLS, set its `useTLS`; else its output says why it closes connections",
    ),
    (
        r"Connection refused",
        "{agent} has to listen on its `hostName` and {{Port}}: its output says what it does instead",
    ),
)
"""The remedies for a health check that could not connect to the member, each with a pattern of the reason."""

_GENERAL_REMEDIES = (
    (
        r"calls failed, and \d+ of \d+ on other members$",
        "other members of {agent} fail fewer calls: look for the errors in its output, and for what differs from them",
    ),
    (
        r"^(its supervisor|the prober) does not answer",
        "wait: an actor that hangs is replaced, and the members keep running; system.log has the reason",
    ),
    (
        r"the name service for .* does not answer",
        "repair the name service; {agent} then starts by itself",
    ),
    (
        r"(^|: )/.* does not answer",
        "bring its file system back, and {agent} recovers; `umount -l` helps too, but stops agents included from there",
    ),
    (
        r"took longer than maxRunSeconds",
        "find out why {agent} hangs, or raise its `maxRunSeconds`",
    ),
    (
        r"^run \d+ (was missed|failed: lost)",
        "run {agent} by hand if that work is still needed; `missedRuns: catch_up` makes up for missed times by itself",
    ),
    (
        r"there is no envFile",
        "create that file with mode 600, or correct `envFile` of {agent}; it then starts by itself",
    ),
    (
        r"No module named|ModuleNotFoundError|ImportError",
        "install the module for the Python that runs {agent}, or name another Python in `executablePath`",
    ),
    (
        r"Cannot find (module|package) '[^./]",
        "install the packages of {agent}",
    ),
    (
        r"port \d+ is taken by pid (?P<pid>\d+)",
        "end that process if nobody needs it (kill {pid}), or give {agent} other `ports`",
    ),
    (
        r"port( \d+)? is taken|address already in use|Failed to bind|EADDRINUSE",
        "end the process that has the port, or give {agent} other `ports`",
    ),
    (
        r"no space left|disk .* is full|no inodes left|quota exceeded",
        "make room on that disk; {agent} then recovers by itself",
    ),
    (
        r"reached its memoryLimitMegabytes",
        "raise `memoryLimitMegabytes` of {agent}, or have it use less; its children and its files in memory count, too",
    ),
    (
        r"killed for memory|out of memory|OutOfMemory|MemoryError|Cannot allocate memory|bad_alloc",
        "give {agent} more memory (machine, control group or `rlimits`), or have it use less",
    ),
    (
        r"too many open files|EMFILE",
        "raise `rlimits: {{nofile: N}}` of {agent}, unless it forgets to close files",
    ),
    (
        r"does not implement grpc.health",
        "let {agent} answer health checks, or set its `probe` to tcp",
    ),
    (
        # Earlier versions write "directory".
        r"there is no (directory|folder)|cannot enter the working directory",
        "create or mount that directory, or correct `workingDirectory` of {agent}; it then starts by itself",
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
        r"there is no program|is not executable|command not found",
        "install that program, or correct `executablePath` of {agent}; it then starts by itself",
    ),
    (
        r"built for another system|Exec format error",
        "install a build of that program for this machine",
    ),
    (
        r"cannot open shared object file",
        "install that library, or add its directory to LD_LIBRARY_PATH (`environmentVariables` of {agent})",
    ),
    (
        r"can't open file|Cannot find module|Unable to access jarfile",
        "correct the path in `commandLineArguments` of {agent}; a relative one starts at its `workingDirectory`",
    ),
    (
        r"no such file|FileNotFoundError|ENOENT",
        "create the file that the program needs, or correct the path that {agent} gets",
    ),
    (
        r"Permission denied|PermissionError|EACCES",
        "give the user of {agent} that permission, or run it as another `user`",
    ),
    (
        r"Name or service not known|name resolution|getaddrinfo|ENOTFOUND",
        "correct the host name that {agent} connects to, or repair the name service",
    ),
    (
        r"Connection refused|ECONNREFUSED|No route to host|Network is unreachable",
        "start the server that {agent} connects to, or correct its address",
    ),
    (
        r"certificate",
        "{agent} does not accept a certificate, or has none that is accepted: renew it, or trust its CA",
    ),
    (
        r"^killed by (SIG(KILL|TERM|INT|HUP|QUIT|USR|RTM)|signal \d)",
        "a person or another program has ended it; the journal of this machine may say who",
    ),
    (
        r"^killed by SIG",
        "a crash in native code: `coredumpctl` may have more; try the previous version of {agent}",
    ),
    (
        r"^exited with code 0",
        "{agent} has to stay in the foreground; if its work is done, set `restart: transient`",
    ),
    (
        r"^did not serve within",
        "its output says what {agent} waits for; if it only starts slowly, raise `startupWaitSeconds`",
    ),
    (
        r"^(no answer within|accepts connections, but|answered no)",
        "{agent} hangs or has too much to do: its output says what it did last",
    ),
    (
        r"timed out|timeout|deadline.exceeded",
        "see whether the server that {agent} connects to works",
    ),
)
"""The remedies for failures other than health check connection errors, each with a reason pattern.

Patterns ignore case, and the first one that matches counts.
"""


def suggest_remedy(reason: str, agent: str) -> str:
    """Return the advice that an operator gets for the reason of a member's failure.

    Args:
        reason: the reason of the failure.
        agent: the member's agent, for the names of its keys.
    """
    known = (*_HEALTH_CHECK_REMEDIES, *_GENERAL_REMEDIES) if "(connection to " in reason else _GENERAL_REMEDIES
    for pattern, text in known:
        if found := re.search(pattern, reason, re.IGNORECASE):
            return text.format(agent=agent, **found.groupdict())
    return f"correct the program or the settings of {agent}: its output has the whole error"


def suggest_etcd_remedy(reason: str) -> str:
    """Return advice for a registry that cannot use its etcd, or "" if none is known.

    Args:
        reason: why the registry cannot use etcd.
    """
    if "Connection refused" in reason:
        return "start that etcd again"
    return "that etcd hangs, or the network to it is down" if "no answer" in reason else ""
