"""The specifications of a cluster, its agents, its actors and its balancer.

`quaestor_actors.config` makes them from YAML, or a program makes them in Python. They are frozen, and validated where
they are made, so other code does not check them again. All durations are seconds (`_s`).

Programs of different versions send specifications to each other as values in the order of their fields. So a new field
comes last, and has a default.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from enum import StrEnum
from typing import Any

from quaestor_actors.core import environment
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.placeholders import MEMBER_NUMBER_PLACEHOLDER, has_placeholder
from quaestor_actors.core.probe import ProbeSpec
from quaestor_actors.core.restart import AutoShutdown, Backoff, Intensity, RestartType, Strategy
from quaestor_actors.util.data_classes import dataclass

LOAD_BALANCER = "LoadBalancer"
"""The agent type of the load balancer.

An agent of this type without an executable is the built-in balancer, which runs as an actor.
"""

KEY_VALUE_STORE = "KeyValueStore"
"""The agent type of etcd."""

WORKER = "Worker"
"""The agent name under which the balancer's own configuration file lists a service to balance."""

UNLIMITED = -1
"""The value of a resource limit (`rlimits`) that means no limit.

From Python 3.15 on, `resource.RLIM_INFINITY` is another number.
"""

NEVER = 2**31 - 1
"""The value of a limit of failures that is written `never`. As a number, it means the same to earlier versions."""

BYTES_PER_MEGABYTE = 1_000_000
SECONDS_PER_HOUR = 3600

MAX_MEMBERS = 10_000
"""The largest number of members of one agent on one host."""

ADMIN_PORT = 7071
"""The default port on which a host's actors accept messages from other hosts."""

BALANCER_SERVICE = "ServiceDiscoveryGrpc"
"""The gRPC service name of the balancer. It answers health checks for this name and for `""`."""

# Users import these from here.
COOKIE_VARIABLE = environment.COOKIE_VARIABLE
FENCING_TOKEN_VARIABLE = environment.FENCING_TOKEN_VARIABLE
STORE_PASSWORD_VARIABLE = environment.STORE_PASSWORD_VARIABLE
STORE_USER_VARIABLE = environment.STORE_USER_VARIABLE


class ShutdownAction(StrEnum):
    """What happens to an agent's members when the cluster is shut down."""

    NONE = "none"
    """The members keep running, and the next start of the cluster adopts them."""
    KILL = "kill"
    """The members get the stop signal, and then SIGKILL if they have not exited by the deadline."""


class StopSignalTarget(StrEnum):
    """The processes of a member that get the stop signal."""

    GROUP = "group"
    MAIN = "main"
    """Only the process that the cluster has started. The rest of its group is killed when it has ended."""


class ApplyChanges(StrEnum):
    """Whether a changed configuration takes effect automatically or on an operator's command."""

    AUTOMATIC = "automatic"
    """A change takes effect as soon as its files are saved."""
    MANUAL = "manual"
    """A change takes effect when an operator applies it."""


class FailedChange(StrEnum):
    """What the cluster does when a member fails with a changed configuration."""

    ROLL_BACK = "roll_back"
    """The cluster rolls back to the last good configuration."""
    PAUSE = "pause"
    """The rollout stops until an operator decides, and updated members keep the new configuration."""


class IncidentKind(StrEnum):
    """The kinds of incidents that receivers are notified of."""

    GIVEN_UP = "given_up"
    """The cluster has stopped restarting a member, an agent or an actor, or shuts down because of one."""
    UNHEALTHY = "unhealthy"
    """A member or an actor does not serve, or fails again and again. Or a service fails its callers."""
    HOST_LOST = "host_lost"
    ETCD_AWAY = "etcd_away"
    DEPLOY_FAILED = "deploy_failed"
    """A configuration was refused, or its trial has failed."""
    CERTIFICATE = "certificate"
    """A certificate has expired, or expires soon."""
    JOB_FAILED = "job_failed"
    """A run of a job has failed, or was missed."""
    ETCD_SPACE = "etcd_space"
    """etcd's database is full, or nearly full."""


class MissedRuns(StrEnum):
    """The policy for runs that a job missed because the cluster or the machine was down."""

    SKIP = "skip"
    CATCH_UP = "catch_up"
    """The job runs once as soon as it can, however many runs it has missed."""


class OverlappingRuns(StrEnum):
    """The policy for a job that is due while it still runs."""

    SKIP = "skip"
    QUEUE = "queue"
    """The due run is queued, and starts when the current run has ended."""
    REPLACE = "replace"
    """The current run is stopped, and then the due run starts."""


class CallOrder(StrEnum):
    """The order in which a queue serves its waiting calls."""

    FIRST_COME = "firstCome"
    SHORTEST_FIRST = "shortestFirst"


class Condition(StrEnum):
    """The condition that an agent must meet before another one that depends on it may start."""

    STARTED = "started"
    """Every member of the awaited agent has a running process, or has completed."""
    SERVING = "serving"
    """Every member of the awaited agent passes its health check."""
    COMPLETED = "completed"
    """Every member of the awaited agent has exited by itself, successfully."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartSpec:
    """The settings for restarting an agent's members after they exit unexpectedly."""

    type: RestartType = RestartType.PERMANENT
    strategy: Strategy = Strategy.ONE_FOR_ONE
    intensity: Intensity | None = None
    """The limit on restarts of all members together, or None if there is no such limit.

    With None, only each member's limit of failed starts counts.
    """
    backoff: Backoff = field(default_factory=Backoff)
    auto_shutdown: AutoShutdown = AutoShutdown.NEVER
    """The rule for shutting the agent down cleanly when any or all of its members have finished.

    All members count for this rule; there is no `significant` setting for single members.
    """
    normal_exit_codes: tuple[int, ...] = ()
    """The exit codes that count as a normal end, besides 0."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StopSpec:
    """The settings for stopping a member: the drain time, the signal and the deadline."""

    signal: str = "SIGTERM"
    """The name of the stop signal."""
    drain_s: float = 10.0
    """The seconds for running requests to finish between a member's deregistration and its stop signal.

    With 0, the signal comes at once.
    """
    deadline_s: float | None = None
    """The seconds from the stop signal to SIGKILL, or None for the cluster's `shutdown_deadline_s`."""
    signal_target: str = StopSignalTarget.GROUP.value
    """The value of a `StopSignalTarget`. It is plain text, because a running launcher may not know that class."""
    command: str = ""
    """The command that is run in place of the signal, split as in a shell; empty if there is none."""
    waits_without_load_report: bool = False
    """Whether a member that reports no load stays for all of `drain_s` after it has left discovery."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecyclingSpec:
    """The settings for when and how healthy members are replaced, such as by age or memory use."""

    interval_s: float = 0.0
    """The age in seconds at which a member is replaced, or 0 for never.

    The actual age varies from this value by up to 10%.
    """
    memory_bytes: int = 0
    """The resident memory in bytes above which a member is replaced, or 0 for no limit."""
    max_unavailable: int = 1
    """The number of members that may be down at once while they are recycled or reconfigured."""
    max_surge: int | None = None
    """The number of members whose new process may start beside the old one during a replacement.

    With 0, the old process stops before the new one starts. None means that the user has not set it, and
    `core.agent.rules` chooses the value.
    """
    settle_s: float = 5.0
    """The seconds that the first member with a changed specification must serve before the others follow."""
    rollout_delay_s: float = 0.0
    """The seconds that a new process must have served before another member is replaced."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputSpec:
    """The rotation settings of the log file with a member's standard output and error."""

    max_bytes: int = 10_000_000
    """The size in bytes at which the log file is rotated, or 0 for never."""
    files: int = 5
    """The number of rotated files that are kept."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobSpec:
    """The schedule of a job, with its policies for missed, overlapping and overlong runs."""

    schedule: str | None = None
    """The job's cron expression, or None if the job runs only when an operator starts it."""
    time_zone: str | None = None
    """The IANA name of the schedule's time zone, or None for the machine's time zone."""
    missed: MissedRuns = MissedRuns.SKIP
    overlapping: OverlappingRuns = OverlappingRuns.SKIP
    max_run_s: float | None = None
    """The seconds after which a run is stopped and counts as failed, or None for no limit."""


@dataclass(frozen=True, slots=True, order=True)
class Slot:
    """Identifies one member of a floating agent by agent and number, independently of its host."""

    agent: str
    number: int

    @property
    def member_name(self) -> str:
        """The name of the member, such as `Worker/2`."""
        return str(MemberName.build(self.agent, self.number))


@dataclass(frozen=True, slots=True, kw_only=True)
class Floating:
    """The placement settings of a floating agent, whose members may run on any of several hosts."""

    agent: str
    count: int
    spread: bool = True
    """Whether a host gets a second member only when every other host has one."""
    prefer: tuple[str, ...] = ()
    """The names of the hosts on which members are preferably placed, with the best one first.

    A preference does not move a member that runs.
    """

    @property
    def slots(self) -> list[Slot]:
        """One `Slot` for each member of the floating agent."""
        return [Slot(self.agent, number) for number in range(1, self.count + 1)]


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentSpec:
    """The settings of an agent: its program, its number of members, and how they are supervised.

    The module `core.keys.agent` declares the configuration key for each field, and whether changing that key restarts
    the members.
    """

    agent_type: str
    executable: str | None = None
    """The absolute path of the members' program, or None if the cluster starts no process.

    That is so for the built-in balancer, and for services that run outside the cluster.
    """
    arguments: str = ""
    """The program's arguments as one string, which is split as a shell does.

    It may contain the placeholders of `core.placeholders`.
    """
    environment: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    """The members' environment variables, in which placeholders are replaced.

    They may hold secrets, so no log has them.
    """
    process_count: int = 1
    """The number of members on each of the agent's hosts, or on all hosts together if it floats."""
    hosts: tuple[str, ...] = ()
    """The names of the hosts that run the agent, or an empty tuple for all hosts of the cluster."""
    floating: Floating | None = None
    """The settings for placing floating members on hosts, or None if the agent does not float.

    With None, each of the agent's hosts runs all members.
    """
    numbers: tuple[int, ...] | None = None
    """The numbers of the members that run on this host, such as 2 for `Worker/2`, or None for all.

    For a floating agent the tuple is empty at first, until members are placed on this host.
    """
    tokens: tuple[int, ...] = ()
    """The fencing token of each floating member on this host, in the same order as `numbers`.

    When a member moves, it gets a greater token than it had on its previous host.
    """
    ports: tuple[int, ...] = ()
    """The port of each member, or an empty tuple if every start takes a free port."""
    host_name: str = "localhost"
    use_tls: bool = False
    tls: ClientTls = field(default_factory=ClientTls)
    """The TLS files for connections to the members, which apply with `use_tls`."""
    service_names: tuple[str, ...] = ()
    """The names of the gRPC services that are health-checked and registered for each member.

    If there are none, the health of the whole server (`""`) is checked.
    """
    working_directory: str | None = None
    """The directory in which members start, or None for the one in which the cluster was launched."""
    user: str | None = None
    """The name or uid of the user that members run as, or None for the launcher's user.

    Only root can start members as another user.
    """
    umask: int | None = None
    rlimits: tuple[tuple[str, int], ...] = ()
    """The members' resource limits, as pairs of a name such as `nofile` and a value.

    The value is both the soft and the hard limit. The names are those of getrlimit(2), in lower case without `RLIMIT_`.
    """
    output: OutputSpec = field(default_factory=OutputSpec)
    probe: ProbeSpec = field(default_factory=ProbeSpec)
    startup_deadline_s: float = 8.0
    """The seconds that a process may take from its start until it serves."""
    start_concurrency: int | None = None
    """The number of members that may be starting at the same time, or None for four per CPU."""
    depends_on: tuple[tuple[str, Condition], ...] = ()
    """The agents that this agent waits for before its members start, each with the condition to meet."""
    restart: RestartSpec = field(default_factory=RestartSpec)
    stop: StopSpec = field(default_factory=StopSpec)
    recycling: RecyclingSpec = field(default_factory=RecyclingSpec)
    essential: bool = False
    """Whether the cluster exits with code 1 if the agent is given up."""
    significant: bool = False
    """Whether the agent's completion can trigger the cluster's `auto_shutdown`."""
    exclude_from_registry: bool = False
    shutdown_action: ShutdownAction = ShutdownAction.NONE
    release: str | None = None
    """The directory of the deployed version from which the agent runs, or None if there is none.

    It is the target of the symbolic link through which the configuration and its programs are reached.
    """
    places: tuple[str, ...] = field(default=(), compare=False)
    """The paths at which to search for the program later, because it was missing at load time.

    They are in order of preference.
    """
    links: tuple[tuple[str, str], ...] = field(default=(), compare=False)
    """The symbolic links in the path of the configuration directory, as pairs of link and target.

    The last link of the path comes first. The targets are those from when the configuration was read. The tuple is
    empty if `release` is None.
    """
    secrets: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    """The environment variables from `envFile`, which are treated as secrets.

    They reach the members unchanged, and nothing shows their values.
    """
    missing_env_file: str | None = None
    """The path of an `envFile` that was missing at load time, or None. If it is set, no member starts."""
    job: JobSpec | None = None
    """The schedule if the agent is a job, or None if it is a service whose members run all the time.

    A job has one member.
    """
    memory_limit_bytes: int | None = None
    """The memory limit in bytes for each member with all its child processes, or None for no limit."""
    cpu_limit: float | None = None
    """The number of CPUs that each member and its children may use, such as 0.5, or None for no limit."""
    limit_places: tuple[tuple[str, str], ...] = field(default=(), compare=False)
    """The memory and CPU limit keys that the agent sets, each with its position in the configuration.

    The positions are kept for later, because only the launcher knows whether this machine can enforce the limits.
    """
    never_run_twice: bool = False
    """Whether a member's process must end before its next one starts, because both would use the same data."""
    max_run_s: float | None = None
    """The seconds that a one-off step may run during a change, or None for the default.

    A job has its limit in `job`.
    """
    step_digest: str = field(default="", compare=False)
    """A hash of the command of a floating one-off step, such as a migration; empty for other agents.

    Hosts that compute the same hash share one run of the step.
    """
    is_program_found: bool = field(default=False, compare=False)
    """Whether the etcd program is searched for at each start, because `executablePath` is not set.

    The search may then find another path than the one in `executable`.
    """
    member_values: tuple[str, ...] = ()
    """The value of `{MemberValue}` for each member, in the order of their numbers; empty if they have none."""
    min_process_count: int | None = None
    """The members on each host that run even without calls, or None for all. The others start while calls wait."""
    idle_s: float = 300.0
    """The seconds without a call after which a member above `min_process_count` stops."""
    max_call_s: float | None = None
    """The seconds that a call may run at a member before that is replaced, or None for no limit."""

    @property
    def has_distinct_members(self) -> bool:
        """Whether each member is started with a value of its own, such as a GPU or a shard."""
        texts = (self.arguments, *(value for _, value in self.environment))
        return bool(self.member_values) or has_placeholder(MEMBER_NUMBER_PLACEHOLDER, texts)

    @property
    def runs_each_member_once(self) -> bool:
        """Whether all processes of a member must have ended before its next process starts."""
        return self.never_run_twice or (not self.recycling.max_surge and self.has_distinct_members)

    @property
    def is_builtin_balancer(self) -> bool:
        """Whether this agent is the built-in balancer, which runs as an actor and has no member processes."""
        return self.agent_type == LOAD_BALANCER and self.executable is None

    @property
    def has_limits(self) -> bool:
        """Whether the agent has a memory or CPU limit, so that each member needs its own cgroup."""
        return self.memory_limit_bytes is not None or self.cpu_limit is not None

    @property
    def members(self) -> dict[str, int]:
        """The number of each of the agent's members on this host, by the member's name."""
        numbers = range(1, self.process_count + 1) if self.numbers is None else self.numbers
        return {str(MemberName.build(self.agent_type, number)): number for number in numbers}

    def find_port(self, number: int) -> int | None:
        """Return a member's configured port, if it has one.

        During a change, a host may run a floating member that only one of the two configurations has.
        """
        return self.ports[number - 1] if number <= len(self.ports) else None

    def find_member_value(self, number: int) -> str | None:
        """Return the value of `{MemberValue}` for a member, or None if it has none."""
        return self.member_values[number - 1] if number <= len(self.member_values) else None

    def token(self, number: int) -> int | None:
        """Return the fencing token of a member, or None if it does not float or must not run on this host."""
        return dict(zip(self.numbers or (), self.tokens, strict=False)).get(number)


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorSpec:
    """The settings of an actor that the user has written: its class, hosts and restart rules.

    The actor runs in the supervision tree of each host that `core.tree.user_actor_hosts` selects.
    """

    name: str
    class_name: str
    """The actor's class as `package.module:Class`, a subclass of `quaestor_actors.actor.Actor`."""
    folder: str | None = None
    """An extra directory that is searched last for the actor's module, or None if there is none."""
    settings: Mapping[str, Any] = field(default_factory=dict, repr=False, hash=False)
    """The keyword arguments for the actor's class.

    They are text, numbers, booleans, lists and mappings, and may hold secrets.
    """
    hosts: tuple[str, ...] = ()
    """The names of the hosts that run the actor, or empty for all with the required capabilities."""
    requires: tuple[str, ...] = ()
    """The capabilities that a host must have to run the actor.

    Without `hosts` in the cluster they have no effect.
    """
    restart: RestartType = RestartType.PERMANENT
    intensity: Intensity | None = None
    """The restart limit beyond which the actor is given up, or None for no limit."""
    essential: bool = False
    """Whether the cluster exits on this host, with code 1, if the actor is given up."""
    release: str | None = None
    """The directory of the deployed version from which the actor runs, or None if there is none.

    It is the target of the symbolic link through which the configuration and its programs are reached.
    """

    @property
    def made_of(self) -> tuple[Any, ...]:
        """The actor's class, directory, deployed version and settings. If one changes, the actor is replaced."""
        return self.class_name, self.folder, self.release, self.settings


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsSpec:
    """The settings of the xDS server, by which plain gRPC clients discover services.

    Its address and certificate are those of the balancer.
    """

    port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DnsSpec:
    """The settings of the DNS server that resolves service names to healthy locations."""

    port: int
    host: str = "127.0.0.1"
    """The local IP address or host name on which the DNS server listens."""
    domain: str = "quaestor"
    """The DNS domain under which the services' names are resolved."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceSpec:
    """How the calls of one service are balanced."""

    name: str
    """The name of the service as in xDS: `Greeter`, or `prod/Greeter` in the scope `prod`."""
    affinity_key: str | None = None
    """The lower-case name of the gRPC metadata key whose equal values route calls to the same member."""
    same_host_first: bool = False
    """Whether calls go to members on the client's host until those are full."""
    slow_start_s: float = 0.0
    """The seconds over which a new member's share of the calls grows to that of the others."""
    request_capacity: int | None = None
    """The request capacity to assume for a member that does not report its own, or None.

    If it is set, the balancer's method `DiscoverTopServices` also returns such members.
    """
    xds_retries: int = 0
    """How often an xDS client may repeat a call that its metadata does not declare idempotent."""
    has_queue: bool = False
    """Whether calls wait at the balancer until a member has a free slot."""
    max_waiting_calls: int = 1_000
    """The most calls of one client that may wait there, and the most clients."""
    is_http: bool = False
    """Whether it has a gateway, and no agent that is checked by gRPC. Nobody then tests its members for gRPC."""
    bad_input_s: float = 600.0
    """For how long a queue refuses an input that has cost processes. With 0, it holds back no input and no caller."""
    queue_hosts: tuple[str, ...] = ()
    """The hosts that may have its queue, best first. Empty for all."""
    order: str = CallOrder.FIRST_COME.value
    """The value of a `CallOrder`. It is plain text, because an earlier version could not unpickle that class."""
    cancels_on_disconnect: bool = False
    """Whether its members end their work on a call when that is cancelled."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerSpec:
    """The settings of the load balancer, such as where it listens and how it ranks locations.

    The balancer only tells clients which location to call, and forwards no calls itself.
    """

    host_name: str = "localhost"
    port: int = 5150
    frontends: int = 1
    """The number of balancer processes that share the port.

    Each process answers clients by itself, and tells the other processes which locations it has given out.
    """
    certificate: str | None = None
    private_key_file: str | None = None
    enforce_mutual_tls: bool = False
    ca_certificate_file: str | None = None
    """The CA file for verifying clients and services, or None for the system's CAs.

    An agent may name another one.
    """
    response_timeout_s: float = 2.0
    """The seconds within which a location must answer, or it is left out of the answers."""
    recently_used_timeout_s: float = 5.0
    """The seconds for which a location ranks behind the others after it was handed out to a client."""
    ranking: str = "least_loaded"
    """The name of the algorithm by which the balancer chooses the best location.

    `least_loaded` and `original` are built in. A plugin is named by its entry point, or as `package.module:Class`.
    """
    load_report_max_age_s: float = 60.0
    """The age in seconds beyond which a location's last load report is ignored.

    Its load then counts as unknown.
    """
    xds: XdsSpec | None = None
    dns: DnsSpec | None = None
    agents: tuple[AgentSpec, ...] = ()
    """The agents in the balancer's own configuration file, which the balancer does not start.

    A `KeyValueStore` agent gives the address of an etcd with the registry. `Worker` agents list fixed locations, which
    are used if there is no other registry.
    """
    services: tuple[ServiceSpec, ...] = ()
    """The balancing settings of the services that do not use the defaults."""

    @property
    def own_client_tls(self) -> ClientTls | None:
        """How gateways and other balancers connect to it. With mutual TLS, they show the balancer's own certificate."""
        if self.certificate is None:
            return None
        is_mutual = self.enforce_mutual_tls
        return ClientTls(
            ca_certificate_file=self.ca_certificate_file,
            client_certificate=self.certificate if is_mutual else None,
            client_private_key_file=self.private_key_file if is_mutual else None,
        )

    @property
    def queued_services(self) -> tuple[str, ...]:
        """The names of the services that have a queue."""
        return tuple(each.name for each in self.services if each.has_queue)

    def find_service(self, name: str) -> ServiceSpec:
        """Return the balancing settings of a service by its xDS name, or the defaults if it has none."""
        return next((each for each in self.services if each.name == name), None) or ServiceSpec(name=name)


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreSpec:
    """The settings for connecting to an etcd that holds the registry of several machines."""

    endpoints: tuple[tuple[str, int], ...]
    """The host and port of each etcd member, of which the first that answers is used."""
    use_tls: bool = False
    tls: ClientTls = field(default_factory=ClientTls)
    """The TLS files for connections to etcd, which apply with `use_tls`."""
    user: str | None = None
    """The etcd user, or None for the user that the environment names, if any."""
    password_file: str | None = None
    """The absolute path of the file with etcd's password, or None to take it from the environment.

    The file is read at each authentication.
    """
    lease_ttl_s: float = 10.0
    """The seconds after which the registrations of a failed host vanish."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricsSpec:
    """The address at which Prometheus finds the metrics."""

    port: int
    host: str = "127.0.0.1"
    """The local IP address or host name on which the metrics server listens."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiSpec:
    """The settings of the HTTP API: its address, its certificate and its tokens file."""

    port: int
    host: str = "127.0.0.1"
    """The local IP address or host name on which the API listens."""
    host_names: tuple[str, ...] = ()
    """The names, besides `host`, by which clients may reach the API."""
    certificate: str | None = None
    """The file with the API server's certificate, or None if the API uses no TLS."""
    private_key_file: str | None = None
    tokens_file: str | None = None
    """The absolute path of the API's tokens file, or None if only the cluster's own token is valid."""
    public_url: str | None = None
    """The address at which people open the web page, such as that of a proxy, or None for `own_url`."""

    @property
    def url(self) -> str:
        """The base URL by which people reach the API and the web page, without a slash at its end."""
        return (self.public_url or self.own_url).rstrip("/")

    @property
    def own_url(self) -> str:
        """The base URL at which the API itself listens."""
        return f"http{'s' if self.certificate else ''}://{join_address(self.host, self.port)}"


@dataclass(frozen=True, slots=True, kw_only=True)
class WebhookSpec:
    """The settings of a webhook that gets an HTTP request for each alert.

    Texts may have the placeholders of `core.alerts.placeholders`.
    """

    url: str = field(repr=False)
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    body: Any = field(default=None, repr=False, hash=False)
    """The data that is sent as the request's JSON body, or None for the alert's default document."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MailSpec:
    """The settings for sending each alert as an email."""

    host: str
    """The SMTP server."""
    port: int = 587
    sender: str
    to: tuple[str, ...]
    user: str | None = None
    """The user name for the SMTP server, or None if the server needs no login."""
    password: str = field(default="", repr=False)
    """A `{secret:NAME}` placeholder that refers to the SMTP password in the secrets file."""
    use_tls: bool = True
    """Whether the connection is encrypted. A server on this machine may go without TLS even so."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReceiverSpec:
    """A receiver of incidents: a program, a webhook or a mailbox."""

    name: str
    program: tuple[str, ...] = ()
    """The command line that is run for each alert, with the program's absolute path first."""
    webhook: WebhookSpec | None = None
    mail: MailSpec | None = None
    secrets_file: str | None = None
    """Absolute path of the file with the values of `{secret:NAME}`."""
    incidents: tuple[IncidentKind, ...] = tuple(IncidentKind)
    agents: tuple[str, ...] = ()
    """The agents and actors whose incidents this receiver gets, or an empty tuple for all incidents."""
    unhealthy_s: float = 60.0
    """The seconds for which something must be unhealthy, lost or down before it is an incident."""
    repeat_s: float | None = None
    """The seconds after the last alert about an open incident at which it is repeated, or None for never."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostSpec:
    """One of the machines of a cluster that has several."""

    name: str
    address: str
    """The IPv4 address by which the other hosts reach this host."""
    admin_port: int = ADMIN_PORT
    capabilities: tuple[str, ...] = ()
    """The user's labels for what this host can do, which user actors may require."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSpec:
    """The settings of a whole cluster, with the agents and services that this host's launcher runs."""

    name: str
    hosts: tuple[HostSpec, ...] = ()
    """All hosts of the cluster, or an empty tuple if the cluster runs on this machine alone."""
    host: str = ""
    """The name of this machine among `hosts`; empty if there are none."""
    allowed_networks: tuple[str, ...] = ()
    """The networks that may connect to the ports of actors, besides the hosts themselves, e.g. `10.0.0.0/24`."""
    cookie_file: str | None = None
    """The absolute path of the file with the cookie, the secret that all hosts of the cluster share.

    A cookie in the environment takes precedence over the file. With neither, a cluster on a single machine generates
    its own cookie.
    """
    heartbeat_interval_s: float = 30.0
    """The seconds between two periodic health checks of a member.

    Services also report changes of their health by themselves, so the periodic checks are only a safety net.
    """
    response_timeout_s: float = 5.0
    """The seconds that one health check may take."""
    shutdown_deadline_s: float = 45.0
    """The seconds from the stop signal to SIGKILL; 0 kills at once."""
    startup_retries: int = 25
    """The number of failed starts in a row that a member may have before it is given up."""
    strategy: Strategy = Strategy.ONE_FOR_ONE
    """The restart strategy that says which other agents restart together with one that gave up."""
    intensity: Intensity = field(default_factory=lambda: Intensity(limit=0, period_s=60.0))
    """How often within a period the cluster restarts agents that have exceeded their own restart limit.

    Beyond this limit, such agents stay failed.
    """
    auto_shutdown: AutoShutdown = AutoShutdown.NEVER
    """The rule for shutting the cluster down cleanly when its `significant` agents have finished.

    The exit code is then 0.
    """
    log_level: str = "info"
    """The level of the system's own log: `debug`, `info`, `warning` or `error`."""
    agents: tuple[AgentSpec, ...] = ()
    actors: tuple[ActorSpec, ...] = ()
    """The specifications of the user's actors on all hosts."""
    balancer: BalancerSpec | None = None
    """The settings of the built-in balancer, or None if this cluster has none."""
    static_agents: tuple[AgentSpec, ...] = field(default=())
    """The external services at fixed addresses, which the cluster does not start.

    They are in the registry for as long as no etcd answers.
    """
    stores: tuple[StoreSpec, ...] = ()
    """The connection settings of each etcd that may hold the registry; the first to answer is used.

    If the tuple is empty, the registry is kept in memory.
    """
    metrics: MetricsSpec | None = None
    """The settings of the metrics endpoint, or None if the cluster serves no metrics."""
    digest: str = field(default="", compare=False)
    """The digest of the configuration files, which is the same on every host.

    It is empty if the specification comes from no file.
    """
    scaled: tuple[tuple[str, int], ...] = field(default=(), compare=False)
    """The agents that an operator has scaled by hand, each with its originally configured process count."""
    lacks: tuple[str, ...] = field(default=(), compare=False)
    """The error messages about programs, directories and users that this machine lacked at load time."""
    apply_changes: ApplyChanges = ApplyChanges.AUTOMATIC
    failed_change: FailedChange = FailedChange.ROLL_BACK
    origin: Configuration | None = field(default=None, compare=False, repr=False)
    """The snapshot of the configuration files from which these settings were loaded.

    It is None if the settings were not loaded from files, or if the history of configurations does not need the files.
    """
    api: ApiSpec | None = None
    """The settings of the HTTP API, or None if the cluster has none."""
    notify: tuple[ReceiverSpec, ...] = ()
    """The receivers that are notified of incidents."""
    member_ports: str | None = None
    """The range from which members get free ports, such as `20000-20999`, or None for any free port."""
    expects_other_hosts: bool = field(default=False, compare=False)
    """Whether this host uses its address and `cookie_file` even while it is the only one in `hosts`."""
    tls_of_remote_services: tuple[tuple[str, ClientTls], ...] = field(default=(), compare=False)
    """The certificates with which this host's balancer reaches the services of agents that run only on other hosts."""
    release: str = field(default="", compare=False)
    """The release of `origin`, for the root, which does not get the files."""
    remote_queues: tuple[str, ...] = ()
    """The services with a queue, if the cluster's balancer runs only on other hosts."""

    @property
    def queued_services(self) -> tuple[str, ...]:
        """The names of the services whose calls wait in a queue of this cluster."""
        return self.remote_queues if self.balancer is None else self.balancer.queued_services

    @property
    def one_off_steps(self) -> frozenset[str]:
        """The names of the agents that others depend on with `completed`, such as migrations.

        A floating agent is included even if the agent that waits for it runs on another host.
        """
        agents = [agent for agent in self.agents if agent.depends_on or agent.step_digest]
        floating = {agent.agent_type for agent in agents if agent.step_digest}
        awaited = (each for agent in agents for each in agent.depends_on)
        return frozenset(name for name, condition in awaited if condition is Condition.COMPLETED) | floating

    @property
    def has_other_hosts(self) -> bool:
        """Whether the cluster has other hosts besides this machine, or is ready for them."""
        return len(self.hosts) > 1 or self.expects_other_hosts
