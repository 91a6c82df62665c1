"""What each key of the configuration means: the tables of docs/configuration.md, for editors.

A test compares it with the page; tests/support/documented_keys.py writes it anew.
"""

from __future__ import annotations

DESCRIPTIONS: dict[str, dict[str, str]] = {
    "clusterConfig": {
        "name": "The cluster's name in commands and paths.",
        "heartBeatIntervalSeconds": (
            "The interval of health checks. gRPC servers also push each change at once. Default: 30."
        ),
        "memberResponseTimeOutSeconds": "The deadline of one health check. Default: 5.",
        "memberMaxShutdownTimeSeconds": "The time from the stop signal to SIGKILL; 0 kills at once. Default: 45.",
        "memberMaxStartupRetries": "The cluster gives a member up after this many failed starts in a row. Default: 25.",
        "strategy": (
            "The agents that restart with one that gave up: `one_for_one` none, `one_for_all` all, "
            "`rest_for_one` those after it. Default: one_for_one."
        ),
        "intensity": (
            "The cluster restarts an agent that gave up, unless more than this many gave up within the "
            "period. Default: 0."
        ),
        "periodSeconds": (
            "The cluster restarts an agent that gave up, unless more than this many gave up within the "
            "period. Default: 60."
        ),
        "autoShutdown": (
            "Stops the cluster with exit code 0 when `any_significant` or `all_significant` agents have done "
            "their work. Default: never."
        ),
        "caCertificateFile": "The CA certificates for members, as PEM; see TLS. Default: the system's CAs.",
        "applyChanges": (
            "When a changed file takes effect: `automatic` when you save it, `manual` at `quaestor apply` or "
            "SIGHUP. Default: automatic."
        ),
        "failedChange": (
            "The reaction to a failed change: `roll_back` restores the last good configuration, `pause` "
            "leaves all members as they are. Default: roll_back."
        ),
        "logLevel": "The level of the cluster's own log: `debug`, `info`, `warning` or `error`. Default: info.",
        "etcd": "`true` gives the cluster its own etcd, with mutual TLS. A mapping has its keys.",
        "metrics": "The endpoint for Prometheus: `{port: 9150}`.",
        "port": "In `metrics`: the port.",
        "host": (
            "In `metrics`: the address or host name to listen on. The endpoint has no authentication. "
            "Default: 127.0.0.1."
        ),
        "api": "The HTTP API: `{port: 5180}`.",
        "notify": "The receivers of alerts, by name.",
        "actors": "Your own actors, by name.",
        "hosts": "The machines of the cluster, by name: `{a1: {address: 10.0.0.7}}`. Default: this machine alone.",
        "address": "In a host: the IPv4 address at which the other hosts reach it.",
        "adminPort": "In a host: the port of its actor system. Default: 7071.",
        "capabilities": "In a host: labels that actors may require, such as `[camera, gpu]`.",
        "allowedNetworks": (
            "Further addresses or networks that may connect to the actors, such as `10.0.0.0/24`. Default: "
            "the hosts alone."
        ),
        "cookieFile": "The file with the secret that all hosts share. Default: `QUAESTOR_COOKIE`.",
    },
    "agents": {
        "agentType": (
            "The agent's name. `LoadBalancer` without `executablePath` is the built-in balancer, and "
            "`KeyValueStore` is etcd."
        ),
        "executablePath": (
            "The program. quaestor searches the configuration's directory, the current directory, then PATH. "
            "Its own Python runs a `.py` file that is not executable."
        ),
        "commandLineArguments": "One string, split into words as in a shell. It may contain `{Port}` and `{HostName}`.",
        "environmentVariables": (
            "Variables that are added to the launcher's environment. They may contain `{Port}` and `{HostName}`."
        ),
        "envFile": "A private file with secret variables, or a list of files.",
        "workingDirectory": "The directory in which members start. Default: the launcher's.",
        "user": (
            "The name or number of the user. Members also get that user's groups. Only root can set another "
            "user. Default: the launcher's."
        ),
        "umask": "An octal number with its leading zero: `022`. Default: the launcher's.",
        "rlimits": (
            "Limits of getrlimit(2) in lower case, such as `{nofile: 4096, core: unlimited}`. Each sets the "
            "soft and the hard limit."
        ),
        "memoryLimitMegabytes": (
            "The memory limit of each member with its children. The kernel kills a member that exceeds it. 0:"
            " no limit. Default: 0."
        ),
        "cpuLimit": (
            "The CPUs that each member with its children may use, such as `0.5`; at least 0.01. 0: no limit. "
            "Default: 0."
        ),
        "processCount": "The number of members. They are named `TYPE/1`, `TYPE/2` and so on. Default: 1.",
        "ports": "One port for each member: a list, `[5161, 5170]`, or a range, `5161-5164`. Default: free ones.",
        "startupWaitSeconds": (
            "The time within which a new member must serve. Time that it waits for a CPU does not count. Default: 8."
        ),
        "startConcurrency": (
            "How many members may start at once. The default counts all agents together, and each member for "
            "at most 5 seconds. Default: 4 per CPU."
        ),
        "dependsOn": (
            "The agents that must be ready first: `{Db: serving}`. `serving`: every member serves. `started`:"
            " every member has a process or has completed. `completed`: every member has exited normally, "
            "which makes that agent a one-off step. A list means `serving`. Agents stop in reverse order."
        ),
        "probe": "The kind of health check: `grpc`, `tcp`, `http`, `exec` or `none`. Default: grpc.",
        "serviceNames": (
            "The services to check and register, each by itself. Without any, the whole server is checked, "
            "and nothing is registered."
        ),
        "probePath": "For `http`: the path of the request. Default: /.",
        "probeCommand": "For `exec`, required: a command that exits with 0 if the member is healthy.",
        "probeIntervalSeconds": "The time between two checks. Default: `heartBeatIntervalSeconds`.",
        "probeTimeoutSeconds": "The deadline of one check. Default: `memberResponseTimeOutSeconds`.",
        "failureThreshold": (
            "A member is unhealthy after this many failed checks in a row. It leaves discovery after the "
            "first. Default: 1."
        ),
        "maxBusySeconds": (
            "For `grpc`: the cluster replaces a busy member that answers no check for this long. Default: 600."
        ),
        "hostName": (
            "The name at which health checks and clients reach the members. Default: localhost; with several "
            "hosts, the host's address."
        ),
        "useTLS": "Health checks and the balancer connect with TLS. Default: false.",
        "clientCertificate": (
            "PEM files for members that require a client certificate. The first file may also hold the key."
        ),
        "clientPrivateKeyFile": (
            "PEM files for members that require a client certificate. The first file may also hold the key."
        ),
        "caCertificateFile": (
            "The CA certificates for these members, as PEM. Default: that of `clusterConfig` or "
            "`loadBalancerConfig`, else the system's CAs."
        ),
        "excludeFromServiceRegistry": "Members run, but clients do not get their locations. Default: false.",
        "restart": (
            "When a member restarts: `permanent` always, `transient` after an abnormal end, `temporary` "
            "never. Default: permanent."
        ),
        "strategy": (
            "The members that restart with one that ended: `one_for_one` none, `one_for_all` all, "
            "`rest_for_one` those after it. Default: one_for_one."
        ),
        "intensity": (
            "The agent gives up after more than this many restarts of its members within the period. Default: no limit."
        ),
        "periodSeconds": (
            "The agent gives up after more than this many restarts of its members within the period. Default: 60."
        ),
        "essential": (
            "The cluster stops with exit code 1 if the agent gives up, or gives up one member. Default: false."
        ),
        "significant": (
            "The agent counts for the cluster's `autoShutdown`. It needs `restart: transient` or `temporary`."
            " Default: false."
        ),
        "autoShutdown": (
            "Stops the agent when `any_significant` (one) or `all_significant` of its members have done their"
            " work. It needs `restart: transient` or `temporary`. Default: never."
        ),
        "backoffInitialSeconds": "The delay before the second restart in a row. The first is immediate. Default: 0.5.",
        "backoffFactor": "The factor by which each further delay grows; at least 1. Default: 2.",
        "backoffMaxSeconds": "The longest delay. Default: 30.",
        "backoffJitter": "The fraction by which a delay varies at random, from 0 to 1. Default: 0.1.",
        "stableSeconds": "After a member has served this long, its earlier failures no longer count. Default: 30.",
        "clusterShutdownAction": (
            "What happens to members when the cluster stops. `None`: they keep running, and the next start "
            "adopts them. `Kill`: they stop. Default: None."
        ),
        "drainSeconds": (
            "The longest wait for running requests before the stop signal. It applies only to members that "
            "report their load. Default: 10."
        ),
        "stopSignal": "The signal that asks a member to exit. Its whole process group gets it. Default: SIGTERM.",
        "maxShutdownTimeSeconds": (
            "The time from the stop signal to SIGKILL of the process group; 0 kills at once. Default: "
            "`memberMaxShutdownTimeSeconds`."
        ),
        "recyclingIntervalHours": "The age at which an idle member is replaced, ±10 %. 0: never. Default: 0.",
        "recyclingMemoryMegabytes": "The resident memory above which an idle member is replaced. 0: never. Default: 0.",
        "maxUnavailable": (
            "How many members may be down at once for recycling, or for a replacement without a successor. "
            "Failed members count. Members that you stopped or drained do not. Default: 1."
        ),
        "maxSurge": (
            "How many members may have a successor at once. 0: members stop first. Default: `maxUnavailable`;"
            " 0 for members that are not `permanent` or have `probe: none`."
        ),
        "neverRunTwice": (
            "The agent has at most one member on a host, whose process ends before its next one starts. For "
            "databases, queues and other programs that need their data for themselves. `check` and `doctor` "
            "warn of a well-known one that may get a successor. Default: false."
        ),
        "settleSeconds": "How long the first successor must serve before the others follow. Default: 5.",
        "logMaxMegabytes": "The size at which a member's log is rotated. 0: never. Default: 10.",
        "logFiles": "How many rotated files are kept. Default: 5.",
        "hosts": (
            "The hosts that run the agent, each with `processCount` members. For `KeyValueStore`: the hosts "
            "of etcd. Default: all."
        ),
        "floating": "Makes the members move between hosts: `{count: 2, prefer: [a1]}`.",
        "count": "In `floating`: the number of members on all hosts together. Default: 1.",
        "spread": "In `floating`: a host gets a second member only when every host has one. Default: true.",
        "prefer": "In `floating`: the preferred hosts, best first. A running member does not move for them.",
        "schedule": (
            'When the job runs: a cron expression in quotes, such as `"*/5 * * * *"` or `"@daily"`, or '
            "`manual` for `quaestor run-now` alone."
        ),
        "timeZone": "The time zone of the schedule, such as `Europe/Berlin`. Default: the machine's.",
        "missedRuns": (
            "For a run that cannot start within a minute of its time: `skip` drops it, `catch_up` runs it as "
            "soon as possible. Default: skip."
        ),
        "overlappingRuns": (
            "For a run that is due while the last one still runs: `skip` drops it, `queue` runs it "
            "afterwards, `replace` stops the last one first. Default: skip."
        ),
        "maxRunSeconds": (
            "The cluster stops a run that takes longer, and counts it as failed. A one-off step may have it "
            "too, for its run in a change. Default: no limit; 3600 for a one-off step."
        ),
        "endpoints": "Further endpoints of the same etcd, `[host:port, ...]`. quaestor uses the first that answers.",
        "peerPort": "The port at which the members of etcd reach each other. Default: the first of `ports`, plus 1.",
        "dataDirectory": (
            "The data directory of an etcd that the cluster starts. Default: "
            "`/var/lib/quaestor/CLUSTER/etcd-PORT` for root."
        ),
        "leaseTtlSeconds": "The time after which the entries of a lost host vanish, from 2 to 3600. Default: 10.",
        "storeUser": "The etcd user. Default: `QUAESTOR_ETCD_USER`.",
        "storePasswordFile": (
            "A file with the password in its first line. Only its owner may have access. Default: "
            "`QUAESTOR_ETCD_PASSWORD`."
        ),
    },
    "loadBalancerConfig": {
        "hostName": "The address on which the balancer listens. Default: localhost.",
        "port": "The address on which the balancer listens. Default: 5150.",
        "certificate": "PEM files for TLS from clients.",
        "privateKeyFile": "PEM files for TLS from clients.",
        "enforceMutualTls": "Clients must present a certificate from a CA in `caCertificateFile`. Default: false.",
        "caCertificateFile": "The CA certificates for clients and services, as PEM. Default: the system's CAs.",
        "serviceResponseTimeoutSeconds": (
            "The balancer leaves out a location that takes longer to answer. It keeps a busy one if there is "
            "no other. Default: 2."
        ),
        "frontends": "The number of processes that share the port, or `auto` for one per CPU. Default: 1.",
        "ranking": (
            "The order of locations: `least_loaded`, `original`, the name of an entry point, or "
            "`package.module:Class`. Default: least_loaded."
        ),
        "recentlyUsedTimeoutSeconds": (
            "A location that was handed out within this time ranks after others with the same load. With "
            "`original`, it ranks after all others. Default: 5."
        ),
        "loadReportMaxAgeSeconds": "A location's load is unknown if its last report is older. Default: 60.",
        "metrics": "As in `clusterConfig`, for a balancer that runs alone.",
        "xds": "The port for xDS clients: `{port: 18000}`.",
        "dns": "The DNS server: `{port: 5353}`.",
        "host": "In `dns`: the address or host name to listen on. Default: 127.0.0.1.",
        "domain": "In `dns`: the domain of the services. Default: quaestor.",
        "services": (
            "How single services are balanced, by name: `{Greeter: {slowStartSeconds: 30}}`. A service in the"
            " scope `prod` is `prod/Greeter`."
        ),
        "affinityKey": (
            "In `services`: a metadata key. Calls with the same value go to the same member. It must not "
            "begin with `grpc-` or end with `-bin`."
        ),
        "sameHostFirst": (
            "In `services`: calls go to members on the client's host until those are full. Not together with "
            "`affinityKey`. Default: false."
        ),
        "slowStartSeconds": (
            "In `services`: the time in which a new member's share of the calls grows to that of the others. "
            "Default: 0."
        ),
        "requestCapacity": (
            "In `services`: the capacity of each member that reports none. With it, `DiscoverTopServices` "
            "offers such members."
        ),
        "xdsRetries": "In `services`: how often an xDS client repeats a call at most, from 0 to 4. Default: 4.",
    },
    "etcd": {
        "hosts": (
            "The names of the hosts that run etcd. The others only use it. Default: all hosts, if there are "
            "at most five."
        ),
        "port": "The port for clients. Default: 2379.",
        "peerPort": "The port at which the members of etcd reach each other. Default: `port` plus 1.",
        "dataDirectory": (
            "The directory with etcd's data and this host's certificate. Default: "
            "`/var/lib/quaestor/CLUSTER/etcd-PORT` for root."
        ),
        "leaseTtlSeconds": "The time after which the entries of a lost host vanish, from 2 to 3600. Default: 10.",
        "executablePath": "The program. Default: the machine's etcd.",
        "commandLineArguments": (
            "Further arguments, such as `--quota-backend-bytes=8000000000`. They override the derived ones."
        ),
    },
    "api": {
        "port": "The port.",
        "host": (
            "The address or host name to listen on. Set a certificate before you open it to a network. "
            "Default: 127.0.0.1."
        ),
        "hostNames": "Further names by which clients reach it. It refuses requests with other names.",
        "certificate": "PEM files for TLS.",
        "privateKeyFile": "PEM files for TLS.",
        "tokensFile": "A private file with the tokens of clients.",
    },
    "notify": {
        "program": "A command that gets each message as JSON on its standard input. It runs as the cluster's user.",
        "webhook": "An HTTP request for each message, with the keys `url`, `headers` and `body`.",
        "mail": "A mail for each message, with the keys from `host` to `password`.",
        "secretsFile": "A private file with a line `NAME SECRET` for each `{secret:NAME}` in `webhook` and `mail`.",
        "incidents": (
            "The kinds to report: `given_up`, `unhealthy`, `host_lost`, `etcd_away`, `etcd_space`, "
            "`deploy_failed`, `certificate`, `job_failed`. Default: all."
        ),
        "agents": "Reports only the incidents of these agents and actors. Default: all incidents.",
        "unhealthySeconds": (
            "How long a member must be unhealthy, a host lost, or etcd down, before it is an incident. Default: 60."
        ),
        "url": "In `webhook`: the URL, which may be a secret.",
        "headers": 'In `webhook`: further headers, such as `{Authorization: "Bearer {secret:token}"}`.',
        "body": (
            "In `webhook`: the document to send as JSON. It may contain placeholders such as `{Summary}`. "
            "Default: the message."
        ),
        "host": "In `mail`: the SMTP server.",
        "port": "In `mail`: its port. 465 uses TLS from the start, and any other port STARTTLS. Default: 587.",
        "from": "In `mail`: the sender's address.",
        "to": "In `mail`: the recipients.",
        "user": "In `mail`: the credentials. Write the password as `{secret:NAME}`.",
        "password": "In `mail`: the credentials. Write the password as `{secret:NAME}`.",
    },
    "actors": {
        "class": (
            "`package.module:Class`, a subclass of `quaestor_actors.actor.Actor`. quaestor finds it in its "
            "own environment, in PYTHONPATH, or in the configuration's directory."
        ),
        "settings": "The keyword arguments of the class.",
        "hosts": (
            "The hosts that run the actor, one on each. It needs `hosts` in `clusterConfig`. Default: all "
            "with the required capabilities."
        ),
        "requires": (
            "The capabilities that a host needs, such as `[camera]`, besides those that the class requires. "
            "It needs `hosts` in `clusterConfig`."
        ),
        "restart": (
            "When the actor restarts: `permanent` always, `transient` except after `finish()`, `temporary` "
            "never. Default: permanent."
        ),
        "intensity": (
            "The cluster gives the actor up after more than this many restarts within the period. Default: no limit."
        ),
        "periodSeconds": (
            "The cluster gives the actor up after more than this many restarts within the period. Default: 60."
        ),
        "essential": "The cluster stops on this host with exit code 1 if the actor is given up. Default: false.",
    },
}
"""The description of each key, by section of the file and then by key."""
