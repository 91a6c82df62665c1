"""What each key of the configuration means: the tables of docs/configuration.md, for editors.

A test compares it with the page; tests/support/documented_keys.py writes it anew.
"""

from __future__ import annotations

DESCRIPTIONS: dict[str, dict[str, str]] = {
    "clusterConfig": {
        "name": "The name of the cluster in commands and files.",
        "heartBeatIntervalSeconds": "Period of the health checks that back up pushed changes. Default: 30.",
        "memberResponseTimeOutSeconds": "Deadline of one health check. Default: 5.",
        "memberMaxShutdownTimeSeconds": "Time from the stop signal to SIGKILL; 0 kills at once. Default: 45.",
        "memberMaxStartupRetries": "The cluster gives a member up after this many failed starts in a row. Default: 25.",
        "strategy": (
            "Which other agents start again together with one that gave up: `one_for_one` none, `one_for_all`"
            " all, `rest_for_one` those after it. Default: one_for_one."
        ),
        "intensity": (
            "An agent that gave up starts again, unless more than this many gave up within the period. Default: 0."
        ),
        "periodSeconds": (
            "An agent that gave up starts again, unless more than this many gave up within the period. Default: 60."
        ),
        "autoShutdown": (
            "Ends the cluster with exit code 0 when `any_significant` or `all_significant` agents have done "
            "their work. Default: never."
        ),
        "caCertificateFile": (
            "PEM file of the authorities that may sign members' certificates; see TLS. Default: the system's roots."
        ),
        "applyChanges": (
            "When a changed file takes effect: `automatic`, as soon as it is saved, or `manual`, with "
            "`quaestor apply` or SIGHUP. Default: automatic."
        ),
        "failedChange": (
            "What follows if a new process fails with a changed configuration: `roll_back` brings back the "
            "last good one, `pause` leaves all members as they are. Default: roll_back."
        ),
        "logLevel": "Level of the cluster's own log: `debug`, `info`, `warning` or `error`. Default: info.",
        "metrics": "Address for Prometheus, `{port: 9150}`: a mapping with the next two keys.",
        "port": "Of `metrics`: the port.",
        "host": (
            "Of `metrics`: the address, or its name. There is no login, so open it only to readers of the "
            "metrics. Default: 127.0.0.1."
        ),
        "api": "HTTP API for programs, `{port: 5180}`: a mapping with the keys of `api`.",
        "notify": "Mapping from names to those who hear of incidents, see `notify`.",
        "actors": "Mapping from names to actors of your own, see `actors`.",
        "hosts": "Mapping from names to the machines of the cluster, see below. Default: this machine alone.",
        "address": "Of one of `hosts`: the IPv4 address by which the other hosts reach it.",
        "adminPort": "Of one of `hosts`: the port of its actors. Default: 7071.",
        "capabilities": (
            "Of one of `hosts`: abilities that not every host has, `[camera, gpu]`; actors may require them."
        ),
        "allowedNetworks": (
            "Further networks, such as `10.0.0.0/24`, or addresses that may connect to the ports of actors. "
            "Default: the hosts alone."
        ),
        "cookieFile": (
            "File with the secret that all hosts share; a relative path starts at the folder of the "
            "configuration. Default: `QUAESTOR_COOKIE`."
        ),
    },
    "api": {
        "port": "The port.",
        "host": "The address, or its name. Before you open it to a network, give it a certificate. Default: 127.0.0.1.",
        "hostNames": "Further names by which clients reach it, as a list; requests with other names are refused.",
        "certificate": "PEM files for TLS; see TLS.",
        "privateKeyFile": "PEM files for TLS; see TLS.",
        "tokensFile": "File with the tokens of clients, which only the user of the cluster can read.",
    },
    "notify": {
        "program": (
            "Command that gets each message on its standard input, as JSON; `/usr/local/bin/page --urgent`. "
            "It runs as the cluster's user."
        ),
        "webhook": "HTTP request for each message: a mapping with the keys `url`, `headers` and `body`.",
        "mail": "Mail for each message: a mapping with the keys from `host` to `password`.",
        "secretsFile": (
            "File with a line `NAME SECRET` for each `{secret:NAME}` in `webhook` and `mail`; only the user "
            "of the cluster may read it."
        ),
        "incidents": (
            "Kinds of incidents: `given_up`, `unhealthy`, `host_lost`, `etcd_away`, `deploy_failed`, "
            "`certificate`, `job_failed`. Default: all."
        ),
        "agents": "Names of agents and actors; only their incidents count. Default: all incidents.",
        "unhealthySeconds": (
            "Time for which a member must be unhealthy, a host lost, or etcd away, before it is an incident. "
            "Default: 60."
        ),
        "url": "Of `webhook`: the address, which may be a secret.",
        "headers": 'Of `webhook`: mapping with further headers, `{Authorization: "Bearer {secret:token}"}`.',
        "body": (
            "Of `webhook`: what is sent as JSON. Its texts may have placeholders such as `{Summary}`. "
            "Default: the message."
        ),
        "host": "Of `mail`: the SMTP server.",
        "port": "Of `mail`: its port; 465 means TLS from the start, any other one STARTTLS. Default: 587.",
        "from": "Of `mail`: the address of the sender.",
        "to": "Of `mail`: the addresses of those who get it.",
        "user": "Of `mail`: the login; the password is `{secret:NAME}`.",
        "password": "Of `mail`: the login; the password is `{secret:NAME}`.",
    },
    "actors": {
        "class": (
            "`package.module:Class`, a subclass of `quaestor_actors.actor.Actor`; installed beside quaestor, "
            "in PYTHONPATH, or in the folder of the configuration."
        ),
        "settings": "Mapping: the arguments of the class, by name.",
        "hosts": "Names of the hosts that run the actor, one on each. Default: all with the required capabilities.",
        "requires": (
            "Capabilities that a host needs to run the actor, `[camera]`, beside those that its class requires."
        ),
        "restart": (
            "When the actor restarts: `permanent` after every end, `transient` after every end but "
            "`finish()`, `temporary` never. Default: permanent."
        ),
        "intensity": (
            "After more restarts than this within the period the cluster gives the actor up: it is `failed`. "
            "Default: no limit."
        ),
        "periodSeconds": (
            "After more restarts than this within the period the cluster gives the actor up: it is `failed`. "
            "Default: 60."
        ),
        "essential": "If the actor is given up, the cluster ends on this host with exit code 1. Default: false.",
    },
    "agents": {
        "agentType": (
            "Any name; `LoadBalancer` without `executablePath` is the built-in balancer, `KeyValueStore` is etcd."
        ),
        "executablePath": (
            "Absolute, or relative to the configuration's folder, else to the current one, else in PATH. "
            "Quaestor's own Python runs a `.py` file that is not executable."
        ),
        "commandLineArguments": (
            "One string, split into words as in a shell; `{HostName}` and `{Port}` stand for those of the member."
        ),
        "environmentVariables": (
            "Added to the launcher's environment; `{HostName}` and `{Port}` stand for those of the member."
        ),
        "envFile": "A private file with further variables, or a list of them; see secrets.",
        "workingDirectory": "Absolute, or relative to the folder of the configuration. Default: the launcher's.",
        "user": (
            "Name or number of the user, whose groups the members get; only root can set another user. "
            "Default: the launcher's."
        ),
        "umask": "Octal, with its leading zero: `022`. Default: the launcher's.",
        "rlimits": "E.g. `{nofile: 4096, core: unlimited}`: names of getrlimit(2) in lower case, soft and hard alike.",
        "memoryLimitMegabytes": (
            "The most memory of each member with all its children; above it the kernel kills the member, see "
            "limits. 0: no limit. Default: 0."
        ),
        "cpuLimit": (
            "The most processors that each member with all its children keeps busy, e.g. `0.5`; at least "
            "0.01. 0: no limit. Default: 0."
        ),
        "processCount": "Members, named `TYPE/1`, `TYPE/2`, ... Default: 1.",
        "ports": "One for each member: `[5161, 5170]`, or a range, `5161-5164`. Default: free ones.",
        "startupWaitSeconds": (
            "Time within which a new member must serve; time in which others used the processors does not "
            "count. Default: 8."
        ),
        "startConcurrency": (
            "The number of members that may start at the same time; the default counts those of all agents "
            "together, each for 5 seconds at most. Default: 4 per processor."
        ),
        "dependsOn": (
            "Mapping from other agent types to the state that they must reach before this agent starts: "
            "`serving` (every member serves), `started` (every member has a process, or has completed), "
            "`completed` (every member has ended normally); a list means `serving`. Agents stop in the "
            "reverse order."
        ),
        "hostName": (
            "Host name by which health checks and clients reach the members. Default: localhost; with `hosts`"
            " of the cluster or of etcd, that of the member's host."
        ),
        "useTLS": "Health checks and the balancer use TLS; see TLS. Default: false.",
        "clientCertificate": (
            "PEM files for members that ask clients for a certificate; the first file may contain the key, too."
        ),
        "clientPrivateKeyFile": (
            "PEM files for members that ask clients for a certificate; the first file may contain the key, too."
        ),
        "caCertificateFile": (
            "PEM file of the authorities that may sign members' certificates. Default: that of "
            "`clusterConfig` or `loadBalancerConfig`, else the system's roots."
        ),
        "serviceNames": (
            "GRPC services that are checked and registered, each by itself; without any, the whole server is "
            "checked, and nothing is registered."
        ),
        "probe": (
            "`grpc` (pushed by `Health.Watch`, else asked by `Check`), `tcp`, `http` (https with `useTLS`), "
            "`exec`, or `none`: every live process counts as serving. Default: grpc."
        ),
        "probePath": "Of `http`: the path of the request; a status from 200 to 399 means healthy. Default: /.",
        "probeCommand": (
            "Of `exec`, required: a command that exits with 0 if the member is healthy. It has `{HostName}` "
            "and `{Port}`, and runs as the cluster's user."
        ),
        "probeIntervalSeconds": "Time between two checks. Default: `heartBeatIntervalSeconds`.",
        "probeTimeoutSeconds": (
            "Deadline of one check. It detects a process that hangs, which `tcp` cannot. Default: "
            "`memberResponseTimeOutSeconds`."
        ),
        "failureThreshold": (
            "A member is unhealthy after this many failed checks in a row. Clients no longer get it after the"
            " first. Default: 1."
        ),
        "maxBusySeconds": (
            "Of `grpc`: a member that accepts connections, but has answered no check for this long, is "
            "replaced. Until then it counts as busy, and keeps running. Default: 600."
        ),
        "restart": (
            "When a member restarts: `permanent` after every end, `transient` after an abnormal end, "
            "`temporary` never. Default: permanent."
        ),
        "strategy": (
            "Which members restart with one that ended: `one_for_one` none, `one_for_all` all, `rest_for_one`"
            " those after it. Default: one_for_one."
        ),
        "intensity": (
            "The agent gives up after more restarts than this within the period, counted over all members. "
            "Its members are then `failed`, and can be started by hand. Default: no limit."
        ),
        "periodSeconds": (
            "The agent gives up after more restarts than this within the period, counted over all members. "
            "Its members are then `failed`, and can be started by hand. Default: 60."
        ),
        "essential": (
            "If the agent gives up, or gives up one member, the cluster ends with exit code 1. Default: false."
        ),
        "significant": (
            "The agent counts for the cluster's `autoShutdown`; not allowed with `restart: permanent`. Default: false."
        ),
        "autoShutdown": (
            "Ends the agent when `any_significant` (one) or `all_significant` of its members have done their "
            "work; not allowed with `restart: permanent`. Default: never."
        ),
        "backoffInitialSeconds": "Pause before the second restart in a row; the first is at once. Default: 0.5.",
        "backoffFactor": "Factor by which each further pause grows, 1 or more. Default: 2.",
        "backoffMaxSeconds": "Longest pause. Default: 30.",
        "backoffJitter": "Fraction of a pause, 0 to 1, by which it varies at random. Default: 0.1.",
        "stableSeconds": "After serving this long, a member's earlier failures no longer count. Default: 30.",
        "clusterShutdownAction": (
            "`None`: members keep running, and the next start adopts them; `Kill`: they are ended. Default: None."
        ),
        "drainSeconds": (
            "Time for open requests after the member is deregistered. It ends early when the load report "
            "shows an idle member, and is skipped without load reports. Default: 10."
        ),
        "stopSignal": "The signal that asks a member to end; its whole process group gets it. Default: SIGTERM.",
        "maxShutdownTimeSeconds": (
            "Time from that signal to SIGKILL of the whole group; 0 kills at once. Default: "
            "`memberMaxShutdownTimeSeconds`."
        ),
        "recyclingIntervalHours": "Age at which an idle member is replaced, ±10 %; 0: never. Default: 0.",
        "recyclingMemoryMegabytes": "Resident memory above which an idle member is replaced; 0: never. Default: 0.",
        "maxUnavailable": (
            "The number of members that may be out of service at once for recycling, and for a changed "
            "configuration or `restart --rolling` if they have no successor. Failed members count; those that"
            " were stopped or drained by hand do not. Default: 1."
        ),
        "maxSurge": (
            "The number of members that may have a successor beside them, which serves before its member "
            "ends; 0: members end first. Default: `maxUnavailable`; 0 for members that are not `permanent` or"
            " have `probe: none`."
        ),
        "settleSeconds": (
            "Time for which the first successor with a changed configuration must serve before the others "
            "follow. Default: 5."
        ),
        "logMaxMegabytes": "Size at which a member's output file `TYPE-N.log` is rotated; 0: never. Default: 10.",
        "logFiles": "The number of rotated files to keep; `TYPE-N.log.1` is the newest. Default: 5.",
        "floating": "For members that may run on any host, see below: a mapping with the next three keys.",
        "count": "Of `floating`: the number of members on all hosts together. Default: 1.",
        "spread": "Of `floating`: no host runs a second member while another host has none. Default: true.",
        "prefer": "Of `floating`: preferred hosts, the best first; a running member is not moved for them.",
        "schedule": (
            'When the job runs: a cron expression in quotes, `"*/5 * * * *"`, or `@daily`; `manual`: only '
            "with `quaestor run-now`."
        ),
        "timeZone": "Of a job: the zone of its schedule, `Europe/Berlin`. Default: the machine's.",
        "missedRuns": (
            "Of a job that could not start within a minute of its time: `skip` waits for the next time, "
            "`catch_up` runs it once as soon as possible. Default: skip."
        ),
        "overlappingRuns": (
            "Of a job that is due while it still runs: `skip` leaves that time out, `queue` runs it once more"
            " afterwards, `replace` stops the present run first. Default: skip."
        ),
        "maxRunSeconds": "Of a job: a run that takes longer is stopped, and has failed. Default: no limit.",
        "excludeFromServiceRegistry": "Members run, but clients do not get their addresses. Default: false.",
        "endpoints": "Further members of the same etcd, `[host:port, ...]`; the first that answers is used.",
        "hosts": (
            "The hosts of an etcd whose members all use the first of `ports`, see below; for any other agent "
            "the hosts on which it runs."
        ),
        "peerPort": "Port by which the members of etcd reach each other. Default: the port after that.",
        "dataDirectory": (
            "Data folder of an etcd that the cluster starts; a relative path starts at the folder of the "
            "configuration. Default: `/var/lib/quaestor/CLUSTER/etcd-PORT`, see below."
        ),
        "leaseTtlSeconds": "Time after which the entries of a lost host disappear; 2 to 3600. Default: 10.",
        "storeUser": "The user for the login at etcd. Default: `QUAESTOR_ETCD_USER`.",
        "storePasswordFile": (
            "File with the password in its first line, which only its owner may access; a relative path "
            "starts at the folder of the configuration. Default: `QUAESTOR_ETCD_PASSWORD`."
        ),
    },
    "loadBalancerConfig": {
        "hostName": "The address on which the balancer listens. Default: localhost.",
        "port": "The address on which the balancer listens. Default: 5150.",
        "certificate": "PEM files, with which clients connect by TLS. Unusable files are an error.",
        "privateKeyFile": "PEM files, with which clients connect by TLS. Unusable files are an error.",
        "enforceMutualTls": (
            "Clients must present a certificate from an authority in `caCertificateFile`. Default: false."
        ),
        "caCertificateFile": (
            "PEM file of the authorities that may sign the certificates of clients and services. Default: the"
            " system's roots."
        ),
        "serviceResponseTimeoutSeconds": (
            "The balancer leaves out a location that answers later; a busy one only if there are others. Default: 2."
        ),
        "frontends": (
            "Number of processes that share the port, for very many requests per second, or `auto`: one for "
            "each processor; see the balancer. Default: 1."
        ),
        "ranking": (
            "How the balancer orders locations: `least_loaded`, `original`, an entry point's name or "
            "`package.module:Class`; see ranking. Default: least_loaded."
        ),
        "recentlyUsedTimeoutSeconds": (
            "A location that a client got within this time ranks after others with the same load; with "
            "`original` after all others. Default: 5."
        ),
        "loadReportMaxAgeSeconds": "The load of a location counts as unknown if its last report is older. Default: 60.",
        "metrics": "As in `clusterConfig`, for a balancer that runs alone.",
        "xds": (
            "The port for gRPC clients with `xds:///SERVICE`, `{port: 18000}`. Members get what such a client"
            " needs in `GRPC_XDS_BOOTSTRAP_CONFIG`."
        ),
        "dns": (
            "The address at which DNS names the healthy locations, `{port: 5353}`: a mapping with the next two keys."
        ),
        "host": "Of `dns`: the address, or its name. Default: 127.0.0.1.",
        "domain": "Of `dns`: the domain below which the services are. Default: quaestor.",
    },
}
"""By section of the file, then by key."""
