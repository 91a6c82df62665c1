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
    UrlPath,
    UserName,
    VariableName,
    ZeroToOneFraction,
)
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.probe import NotifyAccess, ProbeKind, ProbeSpec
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
        1, "the number of members on all hosts together", fills={Floating: "count"}
    )
    spread: ConfigKey[bool] = ConfigKey(
        True, "a host gets a second member only when every host has one", fills={Floating: "spread"}
    )
    prefer: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "the preferred hosts, best first",
        details="A running member does not move for them",
        fills={Floating: "prefer"},
    )


class AgentKeys(SectionKeys):
    """The configuration keys of one entry in `agents`, in the cluster's or the balancer's file."""

    agent_type: ConfigKey[Name | None] = ConfigKey(
        None,
        "the agent's name. `LoadBalancer` and `KeyValueStore` are built in",
        details="`LoadBalancer` without `executablePath` is the balancer, and `KeyValueStore` is etcd",
        default_text="required in a list",
    )
    executable_path: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the program. quaestor searches the configuration's directory, the current directory, then PATH",
        details="The built-in agents need none. quaestor's own Python runs a `.py` file that is not executable",
        default_text="required",
        fills={AgentSpec: "executable"},
        effect=ChangeEffect.REPLACE,
    )
    command_line_arguments: ConfigKey[Arguments] = ConfigKey(
        "",
        "one string, split into words as in a shell. It may contain [placeholders](variables.md)",
        details="One of them is `{Port}`",
        fills={AgentSpec: "arguments"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.COMMAND_LINE,
    )
    environment_variables: ConfigKey[Mapping[VariableName, str]] = ConfigKey(
        {},
        "variables that are added to the launcher's environment",
        details="They may contain placeholders, such as `{Port}`",
        fills={AgentSpec: "environment"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.SECRET_BY_NAME,
    )
    env_file: ConfigKey[tuple[EnvFile, ...]] = ConfigKey(
        (),
        "a private file with [secret variables](variables.md#secrets), or a list of files",
        details="`{path: FILE, format: systemd}` names another format than dotenv. Each file may have 128 KiB",
        fills={AgentSpec: "secrets"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.ENV_FILE,
    )
    process_count: ConfigKey[ProcessCount] = ConfigKey(
        1,
        "the number of members",
        details="They are named `TYPE/1`, `TYPE/2` and so on",
        fills={AgentSpec: "process_count"},
        only_for=AgentKind.SERVICE,
    )
    min_process_count: ConfigKey[ProcessCount | None] = ConfigKey(
        None,
        "only so many members run all the time, and the others [on demand](supervision.md#members-on-demand)",
        details="It may be 0. All services of the agent need a queue",
        default_text="`processCount`",
        fills={AgentSpec: "min_process_count"},
        only_for=AgentKind.SERVICE,
    )
    idle_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        300.0,
        "a member above `minProcessCount` stops when it has had no call for so long",
        fills={AgentSpec: "idle_s"},
        only_for=AgentKind.SERVICE,
    )
    floating: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "makes the members [move between hosts](floating.md): `{count: 2, prefer: [a1]}`",
        fills={AgentSpec: "floating"},
        section=FloatingKeys,
    )
    ports: ConfigKey[tuple[Port, ...]] = ConfigKey(
        (),
        "exactly one port for each member: `[5161, 5170]` or `5161-5164`",
        default_text="free ones",
        fills={AgentSpec: "ports"},
        effect=ChangeEffect.REPLACE,
        only_for=AgentKind.SERVICE,
    )
    member_values: ConfigKey[tuple[str, ...]] = ConfigKey(
        (),
        "[one value for each member](variables.md#members-that-differ), such as its GPU",
        details="It replaces `{MemberValue}`, and stays within its argument even if it has spaces. Further values "
        "leave room for `scale`. To move a value between floating members, take it away in one change and "
        "give it in the next",
        fills={AgentSpec: "member_values"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.COMMAND_LINE,
        only_for=AgentKind.SERVICE,
    )
    host_name: ConfigKey[HostName] = ConfigKey(
        "localhost",
        "the name at which health checks and clients reach the members",
        default_text="localhost; with several hosts, the host's address",
        fills={AgentSpec: "host_name"},
        effect=ChangeEffect.REPLACE,
        only_for=AgentKind.SERVICE,
    )
    use_tls: ConfigKey[bool] = ConfigKey(
        False,
        "health checks and the balancer connect with [TLS](security.md#tls)",
        name="useTLS",
        fills={AgentSpec: "use_tls", StoreSpec: "use_tls"},
        only_for=AgentKind.SERVICE,
    )
    client_certificate: ConfigKey[FileName | None] = ConfigKey(
        None,
        "PEM files for members that require a client certificate",
        details="The certificate's file may also hold the key",
        fills={ClientTls: "client_certificate"},
        only_for=AgentKind.SERVICE,
    )
    client_private_key_file: ConfigKey[FileName | None] = ConfigKey(
        None, client_certificate.meaning, fills={ClientTls: "client_private_key_file"}, only_for=AgentKind.SERVICE
    )
    ca_certificate_file: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the CA certificates for these members, as PEM",
        details="By default, that of `clusterConfig` or `loadBalancerConfig` applies, or else the system's CAs",
        default_text="inherited",
        fills={ClientTls: "ca_certificate_file"},
        only_for=AgentKind.SERVICE,
    )
    service_names: ConfigKey[tuple[ServiceName, ...]] = ConfigKey(
        (),
        "the services to check and to register for clients. Without any, the whole server is checked",
        details="Each service is checked by itself",
        fills={AgentSpec: "service_names"},
        only_for=AgentKind.SERVICE,
    )
    exclude_from_service_registry: ConfigKey[bool] = ConfigKey(
        False,
        "hides the members from clients",
        fills={AgentSpec: "exclude_from_registry"},
        only_for=AgentKind.SERVICE,
    )
    cluster_shutdown_action: ConfigKey[ShutdownActionName] = ConfigKey(
        "none",
        "`Kill` stops the members with the cluster. `None` leaves them running for the next start to adopt",
        default_text="None",
        fills={AgentSpec: "shutdown_action"},
    )

    startup_wait_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        8.0,
        "the time within which a new member must serve",
        details="Time in which it waits for a CPU, or in which the prober does not answer, does not count",
        fills={AgentSpec: "startup_deadline_s"},
        only_for=AgentKind.SERVICE,
    )
    start_concurrency: ConfigKey[PositiveProcessCount | None] = ConfigKey(
        None,
        "how many members may start at once",
        details="The default counts all agents together, and each member for at most 5 seconds",
        default_text="4 per CPU",
        fills={AgentSpec: "start_concurrency"},
        only_for=AgentKind.SERVICE,
    )
    depends_on: ConfigKey[DependencyConditions] = ConfigKey(
        {},
        "the agents that [must be ready first](supervision.md#dependencies): `{Db: serving}`",
        details="`serving`: every member serves. `started`: every member has a process or has completed. `completed`:"
        " every member has exited normally, which makes that agent a one-off step. A list means `serving`. "
        "With the cluster, agents stop in reverse order; those that one change removes stop together",
        fills={AgentSpec: "depends_on"},
        display=ValueDisplayStyle.BY_NAME,
    )

    restart: ConfigKey[RestartType] = ConfigKey(
        RestartType.PERMANENT,
        "`permanent`, `transient` or `temporary`",
        details="A `permanent` member restarts after every end, a `transient` one after an abnormal end, and a "
        "`temporary` one never",
        fills={RestartSpec: "type"},
        only_for=AgentKind.SERVICE,
    )
    normal_exit_codes: ConfigKey[tuple[ExitCode, ...]] = ConfigKey(
        (),
        "further exit codes that count as a normal end. Signal N counts as 128 + N",
        fills={RestartSpec: "normal_exit_codes"},
    )
    strategy: ConfigKey[Strategy] = ConfigKey(
        Strategy.ONE_FOR_ONE,
        "the members that [restart together](supervision.md#strategies)",
        details="When one ends, `one_for_one` restarts no other, `one_for_all` all others, and `rest_for_one` those "
        "after it",
        fills={RestartSpec: "strategy"},
        only_for=AgentKind.SERVICE,
    )
    intensity: ConfigKey[RestartCount | None] = ConfigKey(
        None,
        "the agent gives up after more than this many restarts within the period",
        default_text="no limit",
        fills={Intensity: "limit"},
        only_for=AgentKind.SERVICE,
    )
    period_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        60.0, intensity.meaning, fills={Intensity: "period_s"}, only_for=AgentKind.SERVICE
    )
    auto_shutdown: ConfigKey[AutoShutdown] = ConfigKey(
        AutoShutdown.NEVER,
        "stops the agent when one member (`any_significant`) or all (`all_significant`) have done their work",
        details="It needs `restart: transient` or `temporary`",
        fills={RestartSpec: "auto_shutdown"},
        only_for=AgentKind.SERVICE,
    )
    significant: ConfigKey[bool] = ConfigKey(
        False,
        "the agent counts for the cluster's `autoShutdown`",
        details="It needs `restart: transient` or `temporary`",
        fills={AgentSpec: "significant"},
        only_for=AgentKind.SERVICE,
    )
    essential: ConfigKey[bool] = ConfigKey(
        False,
        "the cluster stops with exit code 1 if a member is given up",
        fills={AgentSpec: "essential"},
        only_for=AgentKind.SERVICE,
    )
    backoff_initial_seconds: ConfigKey[Seconds] = ConfigKey(
        0.5,
        "the delay before the second restart in a row",
        details="The first restart is immediate",
        fills={Backoff: "initial_s"},
        only_for=AgentKind.SERVICE,
    )
    backoff_factor: ConfigKey[BackoffFactor] = ConfigKey(
        2.0,
        "the factor by which each further delay grows",
        details="It is at least 1",
        fills={Backoff: "factor"},
        only_for=AgentKind.SERVICE,
    )
    backoff_max_seconds: ConfigKey[Seconds] = ConfigKey(
        30.0, "the longest delay", fills={Backoff: "cap_s"}, only_for=AgentKind.SERVICE
    )
    backoff_jitter: ConfigKey[ZeroToOneFraction] = ConfigKey(
        0.1,
        "the fraction by which a delay varies at random",
        details="It is from 0 to 1",
        fills={Backoff: "jitter"},
        only_for=AgentKind.SERVICE,
    )
    stable_seconds: ConfigKey[Seconds] = ConfigKey(
        30.0,
        "after a member has served this long, its earlier failures no longer count",
        fills={Backoff: "stable_s"},
        only_for=AgentKind.SERVICE,
    )

    probe: ConfigKey[ProbeKind] = ConfigKey(
        ProbeKind.GRPC,
        "the kind of [health check](health.md)",
        details="It is `grpc`, `tcp`, `http`, `exec`, `notify` or `none`",
        fills={ProbeSpec: "kind"},
        only_for=AgentKind.SERVICE,
    )
    probe_path: ConfigKey[UrlPath] = ConfigKey(
        "/",
        "for `http`: the path of the request",
        fills={ProbeSpec: "path"},
        display=ValueDisplayStyle.COMMAND_LINE,
        only_for=AgentKind.SERVICE,
    )
    probe_command: ConfigKey[CommandText] = ConfigKey(
        "",
        "for `exec`: the command",
        details="It must exit with 0 if the member is healthy",
        fills={ProbeSpec: "command"},
        display=ValueDisplayStyle.COMMAND_LINE,
        only_for=AgentKind.SERVICE,
    )
    watchdog_seconds: ConfigKey[Seconds] = ConfigKey(
        0.0,
        "for `notify`: the longest time between two `WATCHDOG=1`. 0: no watchdog",
        fills={ProbeSpec: "watchdog_s"},
        effect=ChangeEffect.REPLACE,
        only_for=AgentKind.SERVICE,
    )
    notify_access: ConfigKey[NotifyAccess] = ConfigKey(
        NotifyAccess.ALL,
        "for `notify`: whose messages count: those of `all` its processes, or of the `main` process alone",
        fills={ProbeSpec: "notify_access"},
        effect=ChangeEffect.REPLACE,
        only_for=AgentKind.SERVICE,
    )
    probe_interval_seconds: ConfigKey[PositiveSeconds | None] = ConfigKey(
        None,
        "the time between two checks",
        default_text="`heartBeatIntervalSeconds`",
        fills={ProbeSpec: "interval_s"},
        only_for=AgentKind.SERVICE,
    )
    probe_timeout_seconds: ConfigKey[PositiveSeconds | None] = ConfigKey(
        None,
        "the deadline of one check",
        default_text="`memberResponseTimeOutSeconds`",
        fills={ProbeSpec: "timeout_s"},
        only_for=AgentKind.SERVICE,
    )
    failure_threshold: ConfigKey[CheckCount] = ConfigKey(
        1,
        "a member is replaced after this many failed checks in a row, or `never`",
        details="It leaves discovery after the first",
        fills={ProbeSpec: "failure_threshold"},
        display=ValueDisplayStyle.LIMIT_OF_FAILURES,
        only_for=AgentKind.SERVICE,
    )
    max_busy_seconds: ConfigKey[PositiveSeconds] = ConfigKey(
        600.0,
        "for `grpc`: how long a [busy](health.md#busy-or-hung) member may leave checks unanswered",
        details="After that time, the cluster replaces it",
        fills={ProbeSpec: "busy_s"},
        only_for=AgentKind.SERVICE,
    )

    max_call_seconds: ConfigKey[PositiveSeconds | None] = ConfigKey(
        None,
        "a member is replaced if [a call runs longer](health.md#stuck-calls) there",
        details="The wait in the queue does not count. The call fails, and is not repeated. It needs a queue",
        default_text="no limit",
        fills={AgentSpec: "max_call_s"},
        only_for=AgentKind.SERVICE,
    )

    stop_signal: ConfigKey[SignalName] = ConfigKey(
        "SIGTERM", "the signal that asks a member to exit", fills={StopSpec: "signal"}
    )
    stop_signal_target: ConfigKey[StopSignalTarget] = ConfigKey(
        StopSignalTarget.GROUP,
        "who gets the stop signal: the process `group`, or the `main` process alone",
        fills={StopSpec: "signal_target"},
    )
    stop_command: ConfigKey[CommandText] = ConfigKey(
        "",
        "a [command](supervision.md#a-stop-command) in place of the stop signal",
        details="It runs without a shell, with the member's user, directory, variables and secrets, and writes into "
        "its log. `{Pid}` and the variable MAINPID are the member's pid. The stop lasts until the command "
        "has ended, too",
        fills={StopSpec: "command"},
        display=ValueDisplayStyle.COMMAND_LINE,
    )
    drain_seconds: ConfigKey[Seconds] = ConfigKey(
        10.0,
        "the longest wait for running requests before the stop signal. By default also enough for `maxCallSeconds`. "
        "Without a queue or load reports, only if you set it",
        details="If you set it, such a member with `serviceNames` stays for all of that time after it has left "
        "discovery",
        fills={StopSpec: "drain_s"},
        only_for=AgentKind.SERVICE,
    )
    max_shutdown_time_seconds: ConfigKey[Seconds | None] = ConfigKey(
        None,
        "the time from the stop signal to SIGKILL; 0 kills at once",
        default_text="`memberMaxShutdownTimeSeconds`",
        fills={StopSpec: "deadline_s"},
    )

    recycling_interval_hours: ConfigKey[Hours] = ConfigKey(
        0.0,
        "the age at which a member is replaced, ±10 %. 0: never",
        fills={RecyclingSpec: "interval_s"},
        unit=SECONDS_PER_HOUR,
        only_for=AgentKind.SERVICE,
    )
    recycling_memory_megabytes: ConfigKey[Megabytes] = ConfigKey(
        0,
        "the resident memory above which a member is replaced. 0: never",
        fills={RecyclingSpec: "memory_bytes"},
        unit=BYTES_PER_MEGABYTE,
        only_for=AgentKind.SERVICE,
    )
    max_unavailable: ConfigKey[PositiveProcessCount] = ConfigKey(
        1,
        "how many members may be down at once while they are replaced",
        details="It applies to replacements without a successor. Failed members count. Members that"
        " you stopped or drained do not",
        fills={RecyclingSpec: "max_unavailable"},
        only_for=AgentKind.SERVICE,
    )
    max_surge: ConfigKey[ProcessCount | None] = ConfigKey(
        None,
        "how many members may have a [successor](changes.md#how-members-are-replaced) at once. 0: members stop first",
        details="The default is 0 for members that are not `permanent` or have `probe: none`, that differ from each "
        "other, or whose `stopCommand` might reach either process",
        default_text="`maxUnavailable`, [or 0](changes.md#members-without-a-successor)",
        fills={RecyclingSpec: "max_surge"},
        only_for=AgentKind.SERVICE,
    )
    never_run_twice: ConfigKey[bool] = ConfigKey(
        False,
        "a host runs at most one process of the agent at a time. Set it for databases and queues",
        details="The process ends with its children before the next one starts. `check` and `doctor` warn of a "
        "well-known database or queue that may get a successor",
        fills={AgentSpec: "never_run_twice"},
        only_for=AgentKind.SERVICE,
    )
    settle_seconds: ConfigKey[Seconds] = ConfigKey(
        5.0,
        "how long the first successor must serve before the others follow",
        fills={RecyclingSpec: "settle_s"},
        only_for=AgentKind.SERVICE,
    )
    rollout_delay_seconds: ConfigKey[Seconds] = ConfigKey(
        0.0,
        "how long a new process must serve before the next member is replaced",
        details="It applies to rolling restarts, changes and recycling",
        fills={RecyclingSpec: "rollout_delay_s"},
        only_for=AgentKind.SERVICE,
    )

    schedule: ConfigKey[Schedule | None] = ConfigKey(
        None,
        "makes the agent a [job](jobs.md): a cron expression in quotes, or `manual`",
        details='Examples are `"*/5 * * * *"` and `"@daily"`. With `manual`, only `quaestor run-now` starts it',
        fills={JobSpec: "schedule"},
    )
    time_zone: ConfigKey[TimeZone | None] = ConfigKey(
        None,
        "the schedule's time zone, such as `Europe/Berlin`",
        details="Without it, the launcher's TZ applies if it is set. TZ may hold a name, the path of a zone file, or "
        "a rule such as `JST-9`",
        default_text="the machine's",
        fills={JobSpec: "time_zone"},
        only_for=AgentKind.JOB,
    )
    missed_runs: ConfigKey[MissedRuns] = ConfigKey(
        MissedRuns.SKIP,
        "`skip` drops a run that is over a minute late, and `catch_up` still starts it",
        fills={JobSpec: "missed"},
        only_for=AgentKind.JOB,
    )
    overlapping_runs: ConfigKey[OverlappingRuns] = ConfigKey(
        OverlappingRuns.SKIP,
        "for a run that is due during the last one: `skip` drops it, `queue` delays it, `replace` stops the last one",
        fills={JobSpec: "overlapping"},
        only_for=AgentKind.JOB,
    )
    max_run_seconds: ConfigKey[PositiveSeconds | None] = ConfigKey(
        None,
        "the cluster stops a run that takes longer, and counts it as failed",
        details="A one-off step may have it too, for its run in a change",
        default_text="no limit; 3600 for a one-off step",
        fills={AgentSpec: "max_run_s", JobSpec: "max_run_s"},
        only_for=AgentKind.JOB,
    )

    working_directory: ConfigKey[FileName | None] = ConfigKey(
        None,
        "the directory in which members start",
        default_text="the launcher's",
        fills={AgentSpec: "working_directory"},
        effect=ChangeEffect.REPLACE,
    )
    user: ConfigKey[str | None] = ConfigKey(
        None,
        "the members' user, by name or number. Only root can set it",
        details="Members also get that user's groups",
        default_text="the launcher's",
        fills={AgentSpec: "user"},
        effect=ChangeEffect.REPLACE,
    )
    umask: ConfigKey[Umask | None] = ConfigKey(
        None,
        "an octal number with its leading zero: `022`",
        default_text="the launcher's",
        fills={AgentSpec: "umask"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.OCTAL,
    )
    rlimits: ConfigKey[Mapping[RlimitName, RlimitValue]] = ConfigKey(
        {},
        "soft and hard limits of getrlimit(2): `{nofile: 4096, core: unlimited}`",
        fills={AgentSpec: "rlimits"},
        effect=ChangeEffect.REPLACE,
        display=ValueDisplayStyle.RLIMITS,
    )
    memory_limit_megabytes: ConfigKey[Megabytes] = ConfigKey(
        0,
        "the [memory limit](supervision.md#memory-and-cpu-limits) of each member. 0: no limit",
        details="It includes the member's children. The kernel kills a member that exceeds it. The page cache counts,"
        " but the kernel frees it first. The member gets no swap, unless the kernel does not count swap "
        "(`swapaccount=0`)",
        fills={AgentSpec: "memory_limit_bytes"},
        unit=BYTES_PER_MEGABYTE,
        is_zero_unset=True,
        effect=ChangeEffect.REPLACE,
    )
    cpu_limit: ConfigKey[CpuCount] = ConfigKey(
        0.0,
        "the CPUs that each member may use, such as `0.5`. 0: no limit",
        details="It includes the member's children, and is at least 0.01. With 0.5, a member runs for at most 50 ms "
        "in each 100 ms. When all CPUs are busy, each limited member gets one share, and the launcher, the "
        "actors and all unlimited members get one share together",
        fills={AgentSpec: "cpu_limit"},
        is_zero_unset=True,
        effect=ChangeEffect.REPLACE,
    )
    log_max_megabytes: ConfigKey[Megabytes] = ConfigKey(
        10,
        "the size at which a member's log is [rotated](status.md#rotation). 0: never",
        fills={OutputSpec: "max_bytes"},
        unit=BYTES_PER_MEGABYTE,
    )
    log_files: ConfigKey[FileCount] = ConfigKey(5, "how many rotated files are kept", fills={OutputSpec: "files"})

    endpoints: ConfigKey[tuple[Endpoint, ...]] = ConfigKey(
        (),
        "further endpoints of the same etcd: `[host:port, ...]`",
        details="quaestor uses the first that answers",
        fills={StoreSpec: "endpoints"},
        display=ValueDisplayStyle.ENDPOINTS,
    )
    hosts: ConfigKey[tuple[HostName, ...]] = ConfigKey(
        (),
        "the hosts that run the agent, each with `processCount` members",
        details="For `KeyValueStore`, they are the hosts of etcd",
        default_text="all",
        fills={AgentSpec: "hosts"},
    )
    peer_port: ConfigKey[Port | None] = ConfigKey(
        None,
        "the port between etcd's members",
        default_text="the first of `ports`, plus 1",
        effect=ChangeEffect.REPLACE,
    )
    data_directory: ConfigKey[FileName | None] = ConfigKey(
        None,
        "etcd's [data directory](etcd.md#data)",
        default_text="`/var/lib/quaestor/CLUSTER/etcd-PORT` for root",
        effect=ChangeEffect.REPLACE,
    )
    lease_ttl_seconds: ConfigKey[LeaseSeconds] = ConfigKey(
        10.0,
        "the time after which a lost host's entries vanish",
        details="It is from 2 to 3600",
        fills={StoreSpec: "lease_ttl_s"},
    )
    store_user: ConfigKey[UserName | None] = ConfigKey(
        None, "the etcd user", default_text="`QUAESTOR_ETCD_USER`", fills={StoreSpec: "user"}
    )
    store_password_file: ConfigKey[FileName | None] = ConfigKey(
        None,
        "a private file with the password in its first line",
        default_text="`QUAESTOR_ETCD_PASSWORD`",
        fills={StoreSpec: "password_file"},
    )


PROBE_KIND_BY_KEY: Final = {
    "probePath": ProbeKind.HTTP,
    "probeCommand": ProbeKind.EXEC,
    "watchdogSeconds": ProbeKind.NOTIFY,
    "notifyAccess": ProbeKind.NOTIFY,
}
"""The kind of health check that each of these keys needs."""

JOB_ONLY_KEYS: Final = frozenset(key.name for key in AgentKeys.list_keys() if key.only_for is AgentKind.JOB)
"""A one-off step may have `maxRunSeconds`, too."""

SERVICE_ONLY_KEYS: Final = frozenset(key.name for key in AgentKeys.list_keys() if key.only_for is AgentKind.SERVICE)
