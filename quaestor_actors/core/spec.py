"""The specifications of a cluster, its agents, its actors and its balancer.

`quaestor_actors.config` makes them from YAML, or a program makes them in Python. They are frozen, and validated where
they are made, so other code does not check them again. All durations are seconds (`_s`).

Programs of different versions send specifications to each other as values in the order of their fields. So a new field
comes last, and has a default.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from quaestor_actors.core import environment
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.probe import ProbeSpec
from quaestor_actors.core.restart import AutoShutdown, Backoff, Intensity, RestartType, Strategy

LOAD_BALANCER = "LoadBalancer"
"""The agent type of the load balancer. Without an executable, it is an actor of the tree."""

KEY_VALUE_STORE = "KeyValueStore"
"""The agent type of etcd."""

WORKER = "Worker"
"""The agent type of the balanced services in the load balancer's own configuration."""

UNLIMITED = -1
"""The value for "no resource limit". From Python 3.15 on, `resource.RLIM_INFINITY` is another number."""

BYTES_PER_MEGABYTE = 1_000_000
SECONDS_PER_HOUR = 3600

MAX_MEMBERS = 10_000
"""The largest number of members of one agent on one host."""

ADMIN_PORT = 7071
"""The default port on which a host's actors accept messages from other hosts."""

BALANCER_SERVICE = "ServiceDiscoveryGrpc"
"""The service name under which the balancer answers health checks, beside the empty one."""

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
    """The members get the stop signal, and SIGKILL at the deadline."""


class ApplyChanges(StrEnum):
    """When a changed configuration takes effect."""

    AUTOMATIC = "automatic"
    """A change takes effect as soon as its files are saved."""
    MANUAL = "manual"
    """A change takes effect when an operator applies it."""


class FailedChange(StrEnum):
    """The reaction when a new process fails with a changed configuration."""

    ROLL_BACK = "roll_back"
    """The last good configuration is in force again."""
    PAUSE = "pause"
    """Members that already have the new configuration keep it, until an operator decides."""


class IncidentKind(StrEnum):
    """The kinds of incidents that receivers are notified of."""

    GIVEN_UP = "given_up"
    """The cluster no longer tries to start a member, an agent or an actor, or stops because of one."""
    UNHEALTHY = "unhealthy"
    """A member or an actor does not serve, or fails again and again."""
    HOST_LOST = "host_lost"
    ETCD_AWAY = "etcd_away"
    DEPLOY_FAILED = "deploy_failed"
    """A configuration was refused, or its trial has failed."""
    CERTIFICATE = "certificate"
    """A certificate has expired, or expires soon."""
    JOB_FAILED = "job_failed"
    """A run of a job has failed, or was missed."""
    ETCD_SPACE = "etcd_space"
    """The database of etcd is full, or nearly."""


class MissedRuns(StrEnum):
    """The policy for runs that a job missed because the cluster or the machine was down."""

    SKIP = "skip"
    CATCH_UP = "catch_up"
    """The job runs once as soon as it can, however many runs it has missed."""


class OverlappingRuns(StrEnum):
    """The policy for a job that is due while it still runs."""

    SKIP = "skip"
    QUEUE = "queue"
    """One more run follows when the current one has ended."""
    REPLACE = "replace"
    """The current run is stopped, and the next one follows."""


class Condition(StrEnum):
    """The condition that an agent must meet before another one that depends on it may start."""

    STARTED = "started"
    """Every member has a process, or has completed."""
    SERVING = "serving"
    """Every member serves."""
    COMPLETED = "completed"
    """Every member has ended by itself, normally."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartSpec:
    """What happens after the unexpected end of a member."""

    type: RestartType = RestartType.PERMANENT
    strategy: Strategy = Strategy.ONE_FOR_ONE
    intensity: Intensity | None = None
    """The restart limit for all members together; None: only each member's limit of failed starts counts."""
    backoff: Backoff = field(default_factory=Backoff)
    auto_shutdown: AutoShutdown = AutoShutdown.NEVER
    """The rule that stops the agent in order when members have done their work. Every member is significant."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StopSpec:
    """How a member is stopped."""

    signal: str = "SIGTERM"
    """The name of the stop signal."""
    drain_s: float = 10.0
    """The seconds that requests may take between deregistration and the stop signal; 0: the signal comes at once."""
    deadline_s: float | None = None
    """The seconds from the stop signal to SIGKILL; None: the cluster's `shutdown_deadline_s`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecyclingSpec:
    """When a healthy member is replaced."""

    interval_s: float = 0.0
    """The age at which an idle member is replaced, varied by a tenth; 0 means never."""
    memory_bytes: int = 0
    """The resident memory above which an idle member is replaced; 0 means never."""
    max_unavailable: int = 1
    """The number of members that may be down at once for recycling or a changed specification."""
    max_surge: int | None = None
    """The number of members that may have a successor that serves before they end.

    0: they end first; None: `core.agent.rules` decides.
    """
    settle_s: float = 5.0
    """The seconds that the first member with a changed specification must serve before the others follow."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputSpec:
    """The log file with a member's standard output and error."""

    max_bytes: int = 10_000_000
    """The size at which the log file is rotated; 0 means never."""
    files: int = 5
    """The number of rotated files that are kept."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobSpec:
    """When a job runs."""

    schedule: str | None = None
    """The five fields of cron; None: the job runs only when an operator asks."""
    time_zone: str | None = None
    """A name of the IANA database; None: the zone of the machine."""
    missed: MissedRuns = MissedRuns.SKIP
    overlapping: OverlappingRuns = OverlappingRuns.SKIP
    max_run_s: float | None = None
    """The seconds after which a run is stopped and counts as failed; None: there is no limit."""


@dataclass(frozen=True, slots=True, order=True)
class Slot:
    """One member of a floating agent, on whichever host."""

    agent: str
    number: int

    @property
    def member_name(self) -> str:
        """The name of the member, such as `Worker/2`."""
        return str(MemberName.build(self.agent, self.number))


@dataclass(frozen=True, slots=True, kw_only=True)
class Floating:
    """An agent whose members may run on any of several hosts."""

    agent: str
    count: int
    spread: bool = True
    """Whether a host gets a second member only when every other host has one."""
    prefer: tuple[str, ...] = ()
    """The preferred hosts, the best first. A preference does not move a member that runs."""

    @property
    def slots(self) -> list[Slot]:
        """The slots of the agent, one for each member."""
        return [Slot(self.agent, number) for number in range(1, self.count + 1)]


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentSpec:
    """One kind of service, and how many processes of it run.

    `core.keys.agent` declares which key fills a field, and whether a change of it replaces the members.
    """

    agent_type: str
    executable: str | None = None
    """The program's absolute path; None for the built-in balancer, and for services that run outside the cluster."""
    arguments: str = ""
    """The command line as one string, split as a shell does. `{HostName}` and `{Port}` stand for the member's own."""
    environment: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    """The variables, in which `{HostName}` and `{Port}` are replaced. They may hold secrets, so no log has them."""
    process_count: int = 1
    """The number of members on each of the agent's hosts; for a floating agent, on all hosts together."""
    hosts: tuple[str, ...] = ()
    """The names of the hosts that run the agent; empty: all hosts of the cluster."""
    floating: Floating | None = None
    """How its members are placed on hosts; None: it does not float, and each of its hosts runs all members."""
    numbers: tuple[int, ...] | None = None
    """The numbers of the members on this host; None: all. A floating agent begins with none, and gets them later."""
    tokens: tuple[int, ...] = ()
    """For a floating agent, the fencing token of each of `numbers`. It is greater than the one of the host before."""
    ports: tuple[int, ...] = ()
    """The port of each member; empty: every start takes a free port."""
    host_name: str = "localhost"
    use_tls: bool = False
    tls: ClientTls = field(default_factory=ClientTls)
    """The TLS files for connections to the members, which apply with `use_tls`."""
    service_names: tuple[str, ...] = ()
    """The services to health-check and register; empty: the health of the whole server (`""`) is checked."""
    working_directory: str | None = None
    """The directory in which members start; None: the one in which the cluster was launched."""
    user: str | None = None
    """The user's name or number; None: the launcher's user. Only root can start members as another user."""
    umask: int | None = None
    rlimits: tuple[tuple[str, int], ...] = ()
    """Soft and hard limits by their names in getrlimit(2), in lower case without `RLIMIT_`, e.g. `nofile`."""
    output: OutputSpec = field(default_factory=OutputSpec)
    probe: ProbeSpec = field(default_factory=ProbeSpec)
    startup_deadline_s: float = 8.0
    """The seconds that a process may take from its start until it serves."""
    start_concurrency: int | None = None
    """The number of members that may be starting at the same time; None: four for each CPU."""
    depends_on: tuple[tuple[str, Condition], ...] = ()
    """Agents by type, each with the condition that it must meet before a member of this one starts."""
    restart: RestartSpec = field(default_factory=RestartSpec)
    stop: StopSpec = field(default_factory=StopSpec)
    recycling: RecyclingSpec = field(default_factory=RecyclingSpec)
    essential: bool = False
    """Whether the cluster exits with code 1 if the agent gives up."""
    significant: bool = False
    """Whether the agent counts for the cluster's `auto_shutdown`."""
    exclude_from_registry: bool = False
    shutdown_action: ShutdownAction = ShutdownAction.NONE
    release: str | None = None
    """The target of the link through which the configuration and its programs are reached; None: there is no link."""
    places: tuple[str, ...] = field(default=(), compare=False)
    """The paths at which the program may appear, best first, if it was missing when the configuration was read."""
    links: tuple[tuple[str, str], ...] = field(default=(), compare=False)
    """The symbolic links in the path of the configuration, the last one first; set together with `release`.

    Each has the target that it had when the configuration was read.
    """
    secrets: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    """The variables from `envFile`. They reach the members unchanged, and nothing shows their values."""
    missing_env_file: str | None = None
    """An `envFile` that was missing when the configuration was read. No member starts without it."""
    job: JobSpec | None = None
    """The schedule of the agent's one member; None: the agent is a service, whose members run all the time."""
    memory_limit_bytes: int | None = None
    """The memory limit of each member with all its children; None: no limit."""
    cpu_limit: float | None = None
    """The number of CPUs that each member with all its children may use, e.g. 0.5; None: no limit."""
    limit_places: tuple[tuple[str, str], ...] = field(default=(), compare=False)
    """The keys of the memory and CPU limits, each with its place in the file. Only a launcher knows if they work."""
    never_run_twice: bool = False
    """Whether a member's process must end before its next one starts, because both would use the same data."""
    max_run_s: float | None = None
    """The seconds that a one-off step may run in a change; None: the default. A job has its limit in `job`."""
    step_digest: str = field(default="", compare=False)
    """The digest of a floating one-off step, equal on all hosts that share its run; empty for other agents."""
    is_program_found: bool = field(default=False, compare=False)
    """Whether the user named no etcd program, so that each start chooses one, which need not be `executable`."""

    @property
    def is_builtin_balancer(self) -> bool:
        """Whether this agent is the balancer actor of the tree, and has no processes."""
        return self.agent_type == LOAD_BALANCER and self.executable is None

    @property
    def has_limits(self) -> bool:
        """Whether each member needs a control group of its own."""
        return self.memory_limit_bytes is not None or self.cpu_limit is not None

    @property
    def members(self) -> dict[str, int]:
        """The members on this host: their names and numbers."""
        numbers = range(1, self.process_count + 1) if self.numbers is None else self.numbers
        return {str(MemberName.build(self.agent_type, number)): number for number in numbers}

    def token(self, number: int) -> int | None:
        """Return the fencing token of a member; None: it does not float, or must not run here."""
        return dict(zip(self.numbers or (), self.tokens, strict=False)).get(number)


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorSpec:
    """A user actor, in the tree of each of its hosts; `core.tree.user_actor_hosts` decides which these are."""

    name: str
    class_name: str
    """`package.module:Class`, a subclass of `quaestor_actors.actor.Actor`."""
    folder: str | None = None
    """The last directory in which the actor's module is searched; None: there is no such directory."""
    settings: Mapping[str, Any] = field(default_factory=dict, repr=False, hash=False)
    """The arguments of the class, by name: text, numbers, booleans, lists and mappings. They may hold secrets."""
    hosts: tuple[str, ...] = ()
    """The names of the hosts that run the actor; empty: all hosts with the capabilities that it requires."""
    requires: tuple[str, ...] = ()
    """The capabilities that a host must have. Without `hosts` in the cluster they have no effect."""
    restart: RestartType = RestartType.PERMANENT
    intensity: Intensity | None = None
    """The restart limit beyond which the actor is given up; None: there is no limit."""
    essential: bool = False
    """Whether the cluster exits on this host, with code 1, if the actor is given up."""
    release: str | None = None
    """The target of the link through which the configuration and its programs are reached; None: there is no link."""

    @property
    def made_of(self) -> tuple[Any, ...]:
        """The values whose change replaces the actor."""
        return self.class_name, self.folder, self.release, self.settings


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsSpec:
    """The control plane for gRPC's own clients. Its address and certificate are those of the balancer."""

    port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DnsSpec:
    """The address at which DNS names the healthy locations."""

    port: int
    host: str = "127.0.0.1"
    """The local address to listen on, or a name for it."""
    domain: str = "quaestor"
    """The domain below which the services are."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceSpec:
    """How the calls of one service are balanced."""

    name: str
    """The name of the service as in xDS: `Greeter`, or `prod/Greeter` in the scope `prod`."""
    affinity_key: str | None = None
    """A metadata key in lower case. Calls with the same value go to the same member."""
    same_host_first: bool = False
    """Whether calls go to members on the client's host until those are full."""
    slow_start_s: float = 0.0
    """The time in which a new member's share of the calls grows to that of the others."""
    request_capacity: int | None = None
    """The capacity of each member that reports none. With it, `DiscoverTopServices` offers such members."""
    xds_retries: int = 4
    """The maximum number of times that an xDS client repeats a call. gRPC allows no more than 4."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerSpec:
    """The look-aside load balancer: where it listens, and how it ranks locations."""

    host_name: str = "localhost"
    port: int = 5150
    frontends: int = 1
    """The number of processes that share the port. Each answers by itself, and tells the others its hand-outs."""
    certificate: str | None = None
    private_key_file: str | None = None
    enforce_mutual_tls: bool = False
    ca_certificate_file: str | None = None
    """The CA that signs trusted clients and services, unless an agent names another one; None: the system's."""
    response_timeout_s: float = 2.0
    """The seconds within which a location must answer, or it is left out of the answers."""
    recently_used_timeout_s: float = 5.0
    """The seconds for which a location ranks behind the others after it was assigned."""
    ranking: str = "least_loaded"
    """The ranking: `least_loaded`, `original`, an entry point's name, or `package.module:Class`."""
    load_report_max_age_s: float = 60.0
    """The age of a location's last report beyond which its load counts as unknown."""
    xds: XdsSpec | None = None
    dns: DnsSpec | None = None
    agents: tuple[AgentSpec, ...] = ()
    """The agents of the balancer's file. `Worker`s are the registry if there is no other; `KeyValueStore` is etcd."""
    services: tuple[ServiceSpec, ...] = ()
    """The services with settings of their own."""

    def find_service(self, name: str) -> ServiceSpec:
        """Return the settings of a service, by its name in xDS."""
        return next((each for each in self.services if each.name == name), None) or ServiceSpec(name=name)


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreSpec:
    """An etcd that holds the registry of several machines."""

    endpoints: tuple[tuple[str, int], ...]
    """Host and port of each of its members; the first one that answers is used."""
    use_tls: bool = False
    tls: ClientTls = field(default_factory=ClientTls)
    """The TLS files for connections to etcd, which apply with `use_tls`."""
    user: str | None = None
    """The etcd user; None: the user that the environment names, if any."""
    password_file: str | None = None
    """The absolute path of the password file, read at each authentication; None: the environment has the password."""
    lease_ttl_s: float = 10.0
    """The seconds after which the registrations of a failed host vanish."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricsSpec:
    """The address at which Prometheus finds the metrics."""

    port: int
    host: str = "127.0.0.1"
    """The local address to listen on, or a name for it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiSpec:
    """The address at which programs find the HTTP API, and the rules for its clients."""

    port: int
    host: str = "127.0.0.1"
    """The local address to listen on, or a name for it."""
    host_names: tuple[str, ...] = ()
    """The names, besides `host`, by which clients may reach the API."""
    certificate: str | None = None
    """The file with the server's certificate; None: the API uses no TLS."""
    private_key_file: str | None = None
    tokens_file: str | None = None
    """The absolute path of the tokens file; None: only the cluster's own token is valid."""

    @property
    def url(self) -> str:
        """The base URL of the API."""
        return f"http{'s' if self.certificate else ''}://{join_address(self.host, self.port)}"


@dataclass(frozen=True, slots=True, kw_only=True)
class WebhookSpec:
    """An HTTP request for each message. Texts may have the placeholders of `core.alerts.wording`."""

    url: str = field(repr=False)
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    body: Any = field(default=None, repr=False, hash=False)
    """The request body as plain data, sent as JSON; None: the message's own document."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MailSpec:
    """A mail for each message."""

    host: str
    """The SMTP server."""
    port: int = 587
    sender: str
    to: tuple[str, ...]
    user: str | None = None
    """The user at the SMTP server; None: the server needs no login."""
    password: str = field(default="", repr=False)
    """The placeholder of the password: `{secret:NAME}`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReceiverSpec:
    """A receiver of incidents: a program, a webhook or a mailbox."""

    name: str
    program: tuple[str, ...] = ()
    """A command, whose first word is an absolute path."""
    webhook: WebhookSpec | None = None
    mail: MailSpec | None = None
    secrets_file: str | None = None
    """Absolute path of the file with the values of `{secret:NAME}`."""
    incidents: tuple[IncidentKind, ...] = tuple(IncidentKind)
    agents: tuple[str, ...] = ()
    """The agents and actors whose incidents count; none: all incidents."""
    unhealthy_s: float = 60.0
    """The seconds for which something must be unhealthy, lost or down before it is an incident."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostSpec:
    """One of the machines of a cluster that has several."""

    name: str
    address: str
    """The IPv4 address by which the other hosts reach it."""
    admin_port: int = ADMIN_PORT
    capabilities: tuple[str, ...] = ()
    """Names that the user gives to what this host can do; user actors may require them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSpec:
    """Everything that one launcher keeps running on one machine."""

    name: str
    hosts: tuple[HostSpec, ...] = ()
    """All machines of the cluster; none: the cluster is on this machine alone."""
    host: str = ""
    """The name of this machine among `hosts`; empty if there are none."""
    allowed_networks: tuple[str, ...] = ()
    """The networks that may connect to the ports of actors, besides the hosts themselves, e.g. `10.0.0.0/24`."""
    cookie_file: str | None = None
    """The absolute path of the cookie file. All hosts have the same cookie.

    A cookie in the environment comes first; without either, a single machine makes its own.
    """
    heartbeat_interval_s: float = 30.0
    """The period of regular health checks. They back up the changes that services report themselves."""
    response_timeout_s: float = 5.0
    """The deadline of one health check."""
    shutdown_deadline_s: float = 45.0
    """The seconds from the stop signal to SIGKILL; 0 kills at once."""
    startup_retries: int = 25
    """The number of failed starts in a row that a member may have before it is given up."""
    strategy: Strategy = Strategy.ONE_FOR_ONE
    """The rule for which agents restart together with one that gave up."""
    intensity: Intensity = field(default_factory=lambda: Intensity(limit=0, period_s=60.0))
    """The limit on restarts of agents that gave up. Beyond it, such an agent stays failed."""
    auto_shutdown: AutoShutdown = AutoShutdown.NEVER
    """The rule that stops the cluster in order, with exit code 0, when significant agents have done their work."""
    log_level: str = "info"
    """The level of the system's own log: `debug`, `info`, `warning` or `error`."""
    agents: tuple[AgentSpec, ...] = ()
    actors: tuple[ActorSpec, ...] = ()
    """All user actors, of all hosts."""
    balancer: BalancerSpec | None = None
    """The built-in balancer; None: this cluster has none."""
    static_agents: tuple[AgentSpec, ...] = field(default=())
    """Services that run outside the cluster. The registry has them for as long as no store answers."""
    stores: tuple[StoreSpec, ...] = ()
    """The etcds, of which the first that answers holds the registry; empty: it is in this cluster's memory."""
    metrics: MetricsSpec | None = None
    """The metrics endpoint; None: the cluster serves no metrics."""
    digest: str = field(default="", compare=False)
    """The digest of the configuration files, the same on every host; empty: the specification comes from no file."""
    scaled: tuple[tuple[str, int], ...] = field(default=(), compare=False)
    """Agents that an operator has scaled by hand, each with its number of members in the files."""
    lacks: tuple[str, ...] = field(default=(), compare=False)
    """One sentence for each program, directory or user that this machine lacked when the configuration was read."""
    apply_changes: ApplyChanges = ApplyChanges.AUTOMATIC
    failed_change: FailedChange = FailedChange.ROLL_BACK
    origin: Configuration | None = field(default=None, compare=False, repr=False)
    """The files of this specification; None: it comes from no file, or the history does not need them."""
    api: ApiSpec | None = None
    """The HTTP API; None: the cluster has none."""
    notify: tuple[ReceiverSpec, ...] = ()
    """The receivers that are notified of incidents."""

    @property
    def one_off_steps(self) -> frozenset[str]:
        """The agents that others wait for until they have completed; for a floating one, on any host."""
        floating = {agent.agent_type for agent in self.agents if agent.step_digest}
        awaited = (each for agent in self.agents for each in agent.depends_on)
        return frozenset(name for name, condition in awaited if condition is Condition.COMPLETED) | floating

    @property
    def has_other_hosts(self) -> bool:
        """Whether this machine is one of several."""
        return len(self.hosts) > 1
