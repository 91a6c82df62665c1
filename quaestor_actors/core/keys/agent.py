"""The configuration keys of an agent."""

# ruff: noqa: FBT003 - the first argument of a declaration is its default

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quaestor_actors.core.keys.declaration import AgentKind, ChangeEffect, ConfigKey, SectionKeys, ValueDisplayStyle
from quaestor_actors.core.keys.value_types import (
    Arguments,
    BackoffFactor,
    CheckCount,
    CommandText,
    CpuCount,
    DependencyConditions,
    Endpoint,
    EnvFile,
    ExitCode,
    FileCount,
    FileName,
    HostName,
    Hours,
    LeaseSeconds,
    Megabytes,
    Name,
    Port,
    PositiveProcessCount,
    PositiveSeconds,
    ProbePath,
    ProcessCount,
    RestartCount,
    RlimitName,
    RlimitValue,
    Schedule,
    Seconds,
    ServiceName,
    ShutdownActionName,
    SignalName,
    Subsection,
    TimeZone,
    Umask,
    UserName,
    VariableName,
    ZeroToOneFraction,
)
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.probe import NotifyAccess, NotifySocket, ProbeKind, ProbeSpec
from quaestor_actors.core.restart import AutoShutdown, Backoff, Intensity, RestartType, Strategy
from quaestor_actors.core.spec import (
    BYTES_PER_MEGABYTE,
    SECONDS_PER_HOUR,
    AgentSpec,
    Floating,
    JobSpec,
    MissedRuns,
    OutputSpec,
    OverlappingRuns,
    RecyclingSpec,
    RestartSpec,
    StopSignalTarget,
    StopSpec,
    StoreSpec,
)


class FloatingKeys(SectionKeys):
    """The configuration keys in an agent's `floating` section."""

    count: ConfigKey[PositiveProcessCount] = ConfigKey(
        1, "the number of floating members, on all hosts together", fills={Floating: "count"}
    )
    spread: ConfigKey[bool] = ConfigKey(
        True,
        "if true, a host gets a second floating member of the agent only when every host has a first",
        fills={Floating: "spread"},
    )
    prefer: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "the hosts on which floating members are placed by preference, best first",
        details="A running member does not move to a preferred host by itself",
        fills={Floating: "prefer"},
    )


class AgentKeys(SectionKeys):
    """The configuration keys of one entry in `agents`, in the cluster's or the balancer's file."""

    agent_type: ConfigKey[Name | None] = ConfigKey(
        None,
        "the agent's name. The names `LoadBalancer` and `KeyValueStore` stand for built-in agents",
        details="`LoadBalancer` without `executablePath` is the balancer, and `KeyValueStore` is etcd",
        default_text="required if `agents` is a list",
    )
    executable_path: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the program that each member runs. quaestor searches for it in the configuration's directory, then in the "
        "current directory, then in PATH",
        details="The built-in agents need no program. quaestor's own Python runs a `.py` file that is not executable",
        default_text="required",
        fills={AgentSpec: "executable"},
        effect=ChangeEffect.REPLACE,
    )
    command_line_arguments: ConfigKey[Arguments] = ConfigKey(
        "",
        "the program's arguments as one string, which is split into words as in a shell. It may contain "
        "[placeholders](variables.md#placeholders) such as `{Port}`",
        fills={AgentSpec: "arguments"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.COMMAND_LINE,
    )
    environment_variables: ConfigKey[Mapping[VariableName, str]] = ConfigKey(
        {},
        "environment variables that the members get in addition to the launcher's, such as `{LOG_LEVEL: info}`",
        details="The values may contain placeholders, such as `{Port}`",
        fills={AgentSpec: "environment"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.SECRET_BY_NAME,
    )
    env_file: ConfigKey[tuple[EnvFile, ...]] = ConfigKey(
        (),
        "a private file with [secret environment variables](variables.md#secrets) for the members, or a list of such "
        "files",
        details="`{path: FILE, format: systemd}` names another format than dotenv. Each file may have 128 KiB",
        fills={AgentSpec: "secrets"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.ENV_FILE,
    )
    process_count: ConfigKey[ProcessCount] = ConfigKey(
        1,
        "the number of members, that is, of copies of the program that run on a host",
        details="They are named `TYPE/1`, `TYPE/2` and so on",
        fills={AgentSpec: "process_count"},
        only_for=AgentKind.SERVICE,
    )
    min_process_count: ConfigKey[ProcessCount | None] = ConfigKey(
        None,
        "the number of members that run all the time. The other members, up to `processCount`, run only "
        "[on demand](demand.md)",
        details="It may be 0. All services of the agent need a queue",
        default_text="`processCount`",
        fills={AgentSpec: "min_process_count"},
        only_for=AgentKind.SERVICE,
    )
    idle_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        300.0,
        "how long a [member on demand](demand.md) must have had no call before quaestor stops "
        "it. `minProcessCount` members always keep running",
        fills={AgentSpec: "idle_s"},
        only_for=AgentKind.SERVICE,
    )
    floating: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "makes the agent [floating](floating.md), so that its members move to another host when their host is lost: "
        "`{count: 2, prefer: [a1]}`",
        fills={AgentSpec: "floating"},
        section=FloatingKeys,
    )
    ports: ConfigKey[tuple[Port, ...]] = ConfigKey(
        (),
        "fixed ports for the members, exactly one for each member: `[5161, 5170]` or `5161-5164`",
        default_text="a free port for each member",
        fills={AgentSpec: "ports"},
        effect=ChangeEffect.REPLACE,
        only_for=AgentKind.SERVICE,
    )
    member_values: ConfigKey[tuple[str, ...]] = ConfigKey(
        (),
        "a list with [one value for each member](variables.md#members-that-differ), such as its GPU. A member's value "
        "replaces the placeholder `{MemberValue}`",
        details="A value stays within its argument even if it has spaces. Further values leave room for `scale`. To "
        "move a value between floating members, take it away in one change and give it in the next",
        fills={AgentSpec: "member_values"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.COMMAND_LINE,
        only_for=AgentKind.SERVICE,
    )
    host_name: ConfigKey[HostName] = ConfigKey(
        "localhost",
        "the host name or address at which health checks and clients reach the members",
        default_text="localhost; with several hosts, the host's address if the members are offered to clients",
        fills={AgentSpec: "host_name"},
        effect=ChangeEffect.REPLACE,
        only_for=AgentKind.SERVICE,
    )
    use_tls: ConfigKey[bool] = ConfigKey(
        False,
        "if true, health checks and the balancer connect to the members with [TLS](security.md#tls)",
        name="useTLS",
        fills={AgentSpec: "use_tls", StoreSpec: "use_tls"},
        only_for=AgentKind.SERVICE,
    )
    client_certificate: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the PEM files with the client certificate, and its private key, that quaestor presents to members that "
        "require mutual TLS",
        details="The certificate's file may also hold the key",
        fills={ClientTls: "client_certificate"},
        only_for=AgentKind.SERVICE,
    )
    client_private_key_file: ConfigKey[FileName | None] = ConfigKey(
        None, client_certificate.meaning, fills={ClientTls: "client_private_key_file"}, only_for=AgentKind.SERVICE
    )
    ca_certificate_file: ConfigKey[FileName | None] = ConfigKey(
        None,
        "a PEM file with the CA certificates by which quaestor verifies the agent's members",
        details="In the balancer's own file, the default is the `caCertificateFile` of `loadBalancerConfig`",
        default_text="the `caCertificateFile` of `clusterConfig`, or else the system's CAs",
        fills={ClientTls: "ca_certificate_file"},
        only_for=AgentKind.SERVICE,
    )
    service_names: ConfigKey[tuple[ServiceName, ...]] = ConfigKey(
        (),
        "the services that the members provide, and under whose names clients find them. A gRPC health check tests "
        "each service, or the whole server if the list is empty",
        fills={AgentSpec: "service_names"},
        only_for=AgentKind.SERVICE,
    )
    exclude_from_service_registry: ConfigKey[bool] = ConfigKey(
        False,
        "if true, the members are not registered, so the balancer does not offer them to clients",
        fills={AgentSpec: "exclude_from_registry"},
        only_for=AgentKind.SERVICE,
    )
    cluster_shutdown_action: ConfigKey[ShutdownActionName] = ConfigKey(
        "none",
        "what happens to the members when the cluster stops. `Kill` stops them gracefully. `None` leaves them "
        "running, and the cluster's next start adopts them",
        default_text="None",
        fills={AgentSpec: "shutdown_action"},
    )

    startup_wait_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        8.0,
        "how long a new member has to pass its first health check. If it takes longer, its start has failed",
        details="Time in which the member waits for a CPU, or in which the prober does not answer, does not count",
        fills={AgentSpec: "startup_deadline_s"},
        only_for=AgentKind.SERVICE,
    )
    start_concurrency: ConfigKey[PositiveProcessCount | None] = ConfigKey(
        None,
        "how many members of the agent may be starting at the same time",
        details="A starting member counts towards the default limit for at most 5 seconds",
        default_text="4 per CPU, for all agents together",
        fills={AgentSpec: "start_concurrency"},
        only_for=AgentKind.SERVICE,
    )
    depends_on: ConfigKey[DependencyConditions] = ConfigKey(
        {},
        "the agents that [must be ready](supervision.md#dependencies) before this agent starts, each with a "
        "condition: `{Db: serving}`",
        details="`serving`: every member serves. `started`: every member has a process or has completed. `completed`:"
        " every member has exited normally, which makes that agent a one-off step. A list means `serving`. "
        "With the cluster, agents stop in reverse order; those that one change removes stop together",
        fills={AgentSpec: "depends_on"},
        display=ValueDisplayStyle.BY_NAME,
    )

    restart: ConfigKey[RestartType] = ConfigKey(
        RestartType.PERMANENT,
        "when quaestor restarts a member that has exited: `permanent` always, `transient` only after an abnormal "
        "exit, and `temporary` never",
        fills={RestartSpec: "type"},
        only_for=AgentKind.SERVICE,
    )
    normal_exit_codes: ConfigKey[tuple[ExitCode, ...]] = ConfigKey(
        (),
        "the exit codes other than 0 that count as a normal exit. A kill by signal N counts as the code 128 + N",
        fills={RestartSpec: "normal_exit_codes"},
    )
    strategy: ConfigKey[Strategy] = ConfigKey(
        Strategy.ONE_FOR_ONE,
        "which [other members restart](supervision.md#strategies) with a failed member: no others (`one_for_one`), "
        "all others (`one_for_all`), or the members with higher numbers (`rest_for_one`)",
        fills={RestartSpec: "strategy"},
        only_for=AgentKind.SERVICE,
    )
    intensity: ConfigKey[RestartCount | None] = ConfigKey(
        None,
        "the restart limit: quaestor [gives up](supervision.md#giving-up) the agent if its members need more than "
        "`intensity` restarts within `periodSeconds`",
        default_text="no limit",
        fills={Intensity: "limit"},
        only_for=AgentKind.SERVICE,
    )
    period_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        60.0, intensity.meaning, fills={Intensity: "period_s"}, only_for=AgentKind.SERVICE
    )
    auto_shutdown: ConfigKey[AutoShutdown] = ConfigKey(
        AutoShutdown.NEVER,
        "stops the whole agent when any member (`any_significant`) or every member (`all_significant`) has exited "
        "and is not restarted. The agent has then finished its work",
        details="It needs `restart: transient` or `temporary`",
        fills={RestartSpec: "auto_shutdown"},
        only_for=AgentKind.SERVICE,
    )
    significant: ConfigKey[bool] = ConfigKey(
        False,
        "if true, the agent counts for the `autoShutdown` of `clusterConfig`. The agent also needs an `autoShutdown` "
        "of its own, which says when it has finished its work",
        details="It needs `restart: transient` or `temporary`",
        fills={AgentSpec: "significant"},
        only_for=AgentKind.SERVICE,
    )
    essential: ConfigKey[bool] = ConfigKey(
        False,
        "if true, the cluster stops on a host, with exit code 1, when a member of the agent is given up there",
        fills={AgentSpec: "essential"},
        only_for=AgentKind.SERVICE,
    )
    backoff_initial_seconds: ConfigKey[Seconds] = ConfigKey(
        0.5,
        "the first delay of the [backoff](supervision.md#backoff). It comes before a member's second restart in a "
        "row, because the first restart is immediate",
        fills={Backoff: "initial_s"},
        only_for=AgentKind.SERVICE,
    )
    backoff_factor: ConfigKey[BackoffFactor] = ConfigKey(
        2.0,
        "the factor by which the delay grows with each further restart in a row",
        details="It is at least 1",
        fills={Backoff: "factor"},
        only_for=AgentKind.SERVICE,
    )
    backoff_max_seconds: ConfigKey[Seconds] = ConfigKey(
        30.0, "the longest delay before a restart", fills={Backoff: "cap_s"}, only_for=AgentKind.SERVICE
    )
    backoff_jitter: ConfigKey[ZeroToOneFraction] = ConfigKey(
        0.1,
        "the fraction by which the delay before a restart varies at random. 0.1 means ±10 %",
        details="It is from 0 to 1",
        fills={Backoff: "jitter"},
        only_for=AgentKind.SERVICE,
    )
    stable_seconds: ConfigKey[Seconds] = ConfigKey(
        30.0,
        "how long a member must serve before its earlier failures no longer count, and its backoff is reset",
        fills={Backoff: "stable_s"},
        only_for=AgentKind.SERVICE,
    )

    probe: ConfigKey[ProbeKind] = ConfigKey(
        ProbeKind.GRPC,
        "the kind of [health check](health.md): `grpc`, `http`, `tcp`, `exec`, `notify` or `none`",
        fills={ProbeSpec: "kind"},
        only_for=AgentKind.SERVICE,
    )
    probe_path: ConfigKey[ProbePath] = ConfigKey(
        "/",
        "the path that the health check requests, with `probe: http`",
        details="With `auto`, the check [finds the server's health path](health.md#finding-the-health-path) by itself",
        fills={ProbeSpec: "path"},
        display=ValueDisplayStyle.COMMAND_LINE,
        only_for=AgentKind.SERVICE,
    )
    probe_command: ConfigKey[CommandText] = ConfigKey(
        "",
        "the command that is the health check, with `probe: exec`. It must exit with 0 if the member is healthy",
        fills={ProbeSpec: "command"},
        display=ValueDisplayStyle.COMMAND_LINE,
        only_for=AgentKind.SERVICE,
    )
    watchdog_seconds: ConfigKey[Seconds] = ConfigKey(
        0.0,
        "with `probe: notify`, the longest time that may pass between two `WATCHDOG=1` messages of a member before it "
        "counts as hung. 0 turns the watchdog off",
        fills={ProbeSpec: "watchdog_s"},
        effect=ChangeEffect.REPLACE,
        only_for=AgentKind.SERVICE,
    )
    notify_access: ConfigKey[NotifyAccess] = ConfigKey(
        NotifyAccess.ALL,
        "with `probe: notify`, which processes of a member may send messages: `all`, or only the `main` process",
        fills={ProbeSpec: "notify_access"},
        effect=ChangeEffect.REPLACE,
        only_for=AgentKind.SERVICE,
    )
    notify_socket: ConfigKey[NotifySocket] = ConfigKey(
        NotifySocket.PATH,
        "with `probe: notify`, the kind of address in `NOTIFY_SOCKET`: a `path`, or an `abstract` address, which also "
        "works after `chroot`",
        fills={ProbeSpec: "notify_socket"},
        effect=ChangeEffect.REPLACE,
        only_for=AgentKind.SERVICE,
    )
    probe_interval_seconds: ConfigKey[PositiveSeconds | None] = ConfigKey(
        None,
        "the time between two health checks of a member",
        default_text="`heartBeatIntervalSeconds`",
        fills={ProbeSpec: "interval_s"},
        only_for=AgentKind.SERVICE,
    )
    probe_timeout_seconds: ConfigKey[PositiveSeconds | None] = ConfigKey(
        None,
        "how long a member has to answer a health check",
        default_text="`memberResponseTimeOutSeconds`",
        fills={ProbeSpec: "timeout_s"},
        only_for=AgentKind.SERVICE,
    )
    failure_threshold: ConfigKey[CheckCount] = ConfigKey(
        1,
        "the number of failed health checks in a row after which quaestor replaces a member, or `never`",
        details="The member is no longer offered to clients after the first failed check",
        fills={ProbeSpec: "failure_threshold"},
        display=ValueDisplayStyle.LIMIT_OF_FAILURES,
        only_for=AgentKind.SERVICE,
    )
    max_busy_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        600.0,
        "how long a [busy](health.md#busy-or-hung) member may leave health checks unanswered before quaestor replaces "
        "it. It applies with `probe: grpc`, and to members with a queue",
        fills={ProbeSpec: "busy_s"},
        only_for=AgentKind.SERVICE,
    )

    max_call_seconds: ConfigKey[PositiveSeconds | None] = ConfigKey(
        None,
        "the [longest time that a call may run](failures.md#stuck-calls) at a member. If a call runs longer, it fails, "
        "and quaestor replaces the member. The service needs a queue",
        details="The wait in the queue does not count. The failed call is not retried",
        default_text="no limit",
        fills={AgentSpec: "max_call_s"},
        only_for=AgentKind.SERVICE,
    )

    stop_signal: ConfigKey[SignalName] = ConfigKey(
        "SIGTERM", "the signal that quaestor sends to stop a member", fills={StopSpec: "signal"}
    )
    stop_signal_target: ConfigKey[StopSignalTarget] = ConfigKey(
        StopSignalTarget.GROUP,
        "which processes of a member get the stop signal: the whole process `group`, or only the `main` process",
        fills={StopSpec: "signal_target"},
    )
    stop_command: ConfigKey[CommandText] = ConfigKey(
        "",
        "a [command that stops a member](supervision.md#a-stop-command). quaestor runs it instead of sending the stop "
        "signal",
        details="It runs without a shell, with the member's user, directory, variables and secrets, and writes into "
        "its log. `{Pid}` and the variable MAINPID are the member's pid. The stop lasts until the command "
        "has ended, too",
        fills={StopSpec: "command"},
        display=ValueDisplayStyle.COMMAND_LINE,
    )
    drain_seconds: ConfigKey[Seconds] = ConfigKey(
        10.0,
        "how long quaestor [waits for a member's running calls](supervision.md#running-calls) before it sends the "
        "stop signal. Without a queue or load reports, quaestor waits only if you set this key",
        details="A member with `serviceNames`, but without a queue or load reports, then gets all of that time",
        default_text="10, or `maxCallSeconds` plus 2 if that is more; with a queue, no limit while a caller waits",
        fills={StopSpec: "drain_s"},
        only_for=AgentKind.SERVICE,
    )
    max_shutdown_time_seconds: ConfigKey[Seconds | None] = ConfigKey(
        None,
        "how long a member has to exit after the stop signal, before it gets SIGKILL. 0 kills it at once",
        default_text="`memberMaxShutdownTimeSeconds`",
        fills={StopSpec: "deadline_s"},
    )

    recycling_interval_hours: ConfigKey[Hours] = ConfigKey(
        0.0,
        "the age at which quaestor [replaces a member's process](supervision.md#recycling). The age varies at random "
        "by ±10 %. 0 means never",
        fills={RecyclingSpec: "interval_s"},
        unit=SECONDS_PER_HOUR,
        only_for=AgentKind.SERVICE,
    )
    recycling_memory_megabytes: ConfigKey[Megabytes] = ConfigKey(
        0,
        "the resident memory above which quaestor gracefully [replaces a member's process](supervision.md#recycling). "
        "0 means never",
        fills={RecyclingSpec: "memory_bytes"},
        unit=BYTES_PER_MEGABYTE,
        only_for=AgentKind.SERVICE,
    )
    max_unavailable: ConfigKey[PositiveProcessCount] = ConfigKey(
        1,
        "how many members may be down at once in a deploy, a rolling restart or recycling, if the old process stops "
        "before the new process starts",
        details="Failed members count as down. Members that you have stopped or drained do not",
        fills={RecyclingSpec: "max_unavailable"},
        only_for=AgentKind.SERVICE,
    )
    max_surge: ConfigKey[ProcessCount | None] = ConfigKey(
        None,
        "how many members may have a [successor](changes.md#how-members-are-replaced), a new process beside the old "
        "process, at the same time. With 0, the old process stops before the new process starts",
        details="The default is 0 for members that are not `permanent` or have `probe: none`, that differ from each "
        "other, or whose `stopCommand` might reach either process",
        default_text="`maxUnavailable`, or 0 for [some agents](changes.md#members-without-a-successor)",
        fills={RecyclingSpec: "max_surge"},
        only_for=AgentKind.SERVICE,
    )
    never_run_twice: ConfigKey[bool] = ConfigKey(
        False,
        "if true, a host never runs two processes of the agent at the same time, not even in a deploy. Set it for "
        "databases and message queues",
        details="The process ends with its children before the next one starts. `check` and `doctor` warn of a "
        "well-known database or queue that may get a successor",
        fills={AgentSpec: "never_run_twice"},
        only_for=AgentKind.SERVICE,
    )
    settle_seconds: ConfigKey[Seconds] = ConfigKey(
        5.0,
        "in a change, how long the agent's first new process must serve before the other members are replaced",
        fills={RecyclingSpec: "settle_s"},
        only_for=AgentKind.SERVICE,
    )
    rollout_delay_seconds: ConfigKey[Seconds] = ConfigKey(
        0.0,
        "how long each new process must serve before quaestor replaces the agent's next member",
        details="It applies to rolling restarts, changes and recycling",
        fills={RecyclingSpec: "rollout_delay_s"},
        only_for=AgentKind.SERVICE,
    )

    schedule: ConfigKey[Schedule | None] = ConfigKey(
        None,
        "makes the agent a [job](jobs.md), and says when it runs: a cron expression in quotes, or `manual`",
        details='Examples are `"*/5 * * * *"` and `"@daily"`. With `manual`, only `quaestor run-now` starts it',
        fills={JobSpec: "schedule"},
    )
    time_zone: ConfigKey[TimeZone | None] = ConfigKey(
        None,
        "the time zone of a job's `schedule`, such as `Europe/Berlin`",
        details="Without it, the launcher's TZ applies if it is set. TZ may hold a name, the path of a zone file, or "
        "a rule such as `JST-9`",
        default_text="the machine's time zone",
        fills={JobSpec: "time_zone"},
        only_for=AgentKind.JOB,
    )
    missed_runs: ConfigKey[MissedRuns] = ConfigKey(
        MissedRuns.SKIP,
        "what happens to a job's run that cannot start within a minute of its time: `skip` drops the run, and "
        "`catch_up` starts it late",
        fills={JobSpec: "missed"},
        only_for=AgentKind.JOB,
    )
    overlapping_runs: ConfigKey[OverlappingRuns] = ConfigKey(
        OverlappingRuns.SKIP,
        "what happens if a job's run is due while the previous run is still running: `skip` drops the new run, "
        "`queue` delays it, and `replace` stops the previous run",
        fills={JobSpec: "overlapping"},
        only_for=AgentKind.JOB,
    )
    max_run_seconds: ConfigKey[PositiveSeconds | None] = ConfigKey(
        None,
        "the longest time that a run of a job or of a one-off step may take. quaestor stops a longer run, and counts "
        "it as failed",
        details="For a one-off step, the limit applies to its run in a change",
        default_text="no limit for a job; 3600 for a one-off step",
        fills={AgentSpec: "max_run_s", JobSpec: "max_run_s"},
        only_for=AgentKind.JOB,
    )

    working_directory: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the directory in which the members start",
        default_text="the launcher's working directory",
        fills={AgentSpec: "working_directory"},
        effect=ChangeEffect.REPLACE,
    )
    user: ConfigKey[str | None] = ConfigKey(
        None,
        "the user as whom the members run, by name or number. For another user, the launcher must run as root",
        details="Members also get that user's groups",
        default_text="the launcher's user",
        fills={AgentSpec: "user"},
        effect=ChangeEffect.REPLACE,
    )
    umask: ConfigKey[Umask | None] = ConfigKey(
        None,
        "the members' umask, as an octal number with its leading zero: `022`",
        default_text="the launcher's umask",
        fills={AgentSpec: "umask"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.OCTAL,
    )
    rlimits: ConfigKey[Mapping[RlimitName, RlimitValue]] = ConfigKey(
        {},
        "the members' resource limits, as in getrlimit(2): `{nofile: 4096, core: unlimited}`. Each value sets both "
        "the soft and the hard limit",
        fills={AgentSpec: "rlimits"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.RLIMITS,
    )
    memory_limit_megabytes: ConfigKey[Megabytes] = ConfigKey(
        0,
        "the [memory limit](supervision.md#memory-and-cpu-limits) of each member, with its child processes. The "
        "kernel kills a member that exceeds it. 0 means no limit",
        details="The page cache counts, but the kernel frees it first. The member gets no swap, unless the kernel "
        "does not count swap (`swapaccount=0`)",
        fills={AgentSpec: "memory_limit_bytes"},
        unit=BYTES_PER_MEGABYTE,
        is_zero_unset=True,
        effect=ChangeEffect.REPLACE,
    )
    cpu_limit: ConfigKey[CpuCount] = ConfigKey(
        0.0,
        "how many CPUs each member [may use](supervision.md#memory-and-cpu-limits), such as `0.5`. 0 means no limit",
        details="It includes the member's children, and is at least 0.01. With 0.5, a member runs for at most 50 ms "
        "in each 100 ms. When all CPUs are busy, each limited member gets one share, and the launcher, the "
        "actors and all unlimited members get one share together",
        fills={AgentSpec: "cpu_limit"},
        is_zero_unset=True,
        effect=ChangeEffect.REPLACE,
    )
    log_max_megabytes: ConfigKey[Megabytes] = ConfigKey(
        10,
        "the size at which a member's log file is [rotated](status.md#rotation). 0 means never",
        fills={OutputSpec: "max_bytes"},
        unit=BYTES_PER_MEGABYTE,
    )
    log_files: ConfigKey[FileCount] = ConfigKey(
        5, "how many rotated log files are kept for each member", fills={OutputSpec: "files"}
    )

    endpoints: ConfigKey[tuple[Endpoint, ...]] = ConfigKey(
        (),
        "the addresses of further etcd nodes of the same etcd: `[host:port, ...]`",
        details="quaestor uses the first node that answers",
        fills={StoreSpec: "endpoints"},
        display=ValueDisplayStyle.ENDPOINTS,
    )
    hosts: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "the hosts that run the agent. Each of these hosts runs `processCount` members",
        details="For `KeyValueStore`, they are the hosts of etcd",
        default_text="all hosts",
        fills={AgentSpec: "hosts"},
    )
    peer_port: ConfigKey[Port | None] = ConfigKey(
        None,
        "the port on which the etcd nodes connect to each other",
        default_text="the first port in `ports`, plus 1",
        effect=ChangeEffect.REPLACE,
    )
    data_directory: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the directory in which etcd [keeps its data](etcd.md#data)",
        default_text="`/var/lib/quaestor/CLUSTER/etcd-PORT` for root",
        effect=ChangeEffect.REPLACE,
    )
    lease_ttl_seconds: ConfigKey[LeaseSeconds] = ConfigKey(
        10.0,
        "the time after which a lost host's lease in etcd expires. The host's locations then leave the registry, and "
        "its floating members move",
        details="It is from 2 to 3600",
        fills={StoreSpec: "lease_ttl_s"},
    )
    store_user: ConfigKey[UserName | None] = ConfigKey(
        None,
        "the user name with which quaestor logs in to etcd",
        default_text="the value of `QUAESTOR_ETCD_USER`",
        fills={StoreSpec: "user"},
    )
    store_password_file: ConfigKey[FileName | None] = ConfigKey(
        None,
        "a private file whose first line is the password with which quaestor logs in to etcd",
        default_text="the password in `QUAESTOR_ETCD_PASSWORD`",
        fills={StoreSpec: "password_file"},
    )


PROBE_KIND_BY_KEY: Final = {
    "probePath": ProbeKind.HTTP,
    "probeCommand": ProbeKind.EXEC,
    "watchdogSeconds": ProbeKind.NOTIFY,
    "notifyAccess": ProbeKind.NOTIFY,
    "notifySocket": ProbeKind.NOTIFY,
}
"""The kind of health check that each of these keys needs."""

JOB_ONLY_KEYS: Final = frozenset(key.name for key in AgentKeys.list_keys() if key.only_for is AgentKind.JOB)
"""A one-off step may have `maxRunSeconds`, too."""

SERVICE_ONLY_KEYS: Final = frozenset(key.name for key in AgentKeys.list_keys() if key.only_for is AgentKind.SERVICE)
