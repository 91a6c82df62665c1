# The sample cluster: four members of the agent Worker, and a balancer. Commented keys show their defaults, or an
# example if they have none. docs/reference/configuration.md lists all keys.
# `quaestor check -c DIR` finds errors in a file without starting anything. `quaestor init -- COMMAND` writes a
# shorter file for a program of your own.

clusterConfig:
  name: hello-world                        # names the cluster in commands and files
  # heartBeatIntervalSeconds: 30           # period of the health sweep
  # memberResponseTimeOutSeconds: 5        # deadline of one health check
  # memberMaxShutdownTimeSeconds: 45       # from the stop signal to the kill; 0 kills at once
  # memberMaxStartupRetries: 25            # failed starts in a row before a member is given up, or never
  # strategy: one_for_one                  # which agents start afresh with one that gave up
  # autoShutdown: never                    # or any_significant, all_significant: stops when their work is done
  # logLevel: info                         # debug, info, warning, error
  # etcd: true                             # keeps the registry in an etcd of its own; see examples/etcd
  # metrics: {port: 9150}                  # for Prometheus, on 127.0.0.1; default: none
  # api: {port: 5180}                      # HTTP API and web page, on 127.0.0.1; default: none
  # notify: {ops: {program: /usr/local/bin/page}}  # who hears of incidents, also by webhook or mail; default: nobody
  # cookieFile: cookie                     # the secret of several hosts; see docs/reference/hosts.md
  # hosts: {a1: {address: 10.0.0.1}, a2: {address: 10.0.0.2}}  # that are one cluster, with the same file

agents:
  - agentType: Worker                      # any name
    executablePath: ../examples/hello_world/worker.py  # from this directory, the current one, or PATH
    commandLineArguments: "Worker {Port}"  # {HostName} and {Port} are the member's own
    # environmentVariables: {}             # added to the environment
    processCount: 4
    ports: [5161, 5162, 5163, 5164]        # one for each process; none: free ones are taken
    # floating: {count: 4}                 # with hosts and etcd, instead of processCount: on all hosts together
    hostName: localhost                    # where health checks and clients reach the members
    serviceNames: [Worker]                 # each is health-checked and registered; none: the whole server
    # startupWaitSeconds: 8                # a new member must serve within this time
    # startConcurrency: 8                  # members that start at the same time; default: 4 per CPU
    # dependsOn: {Database: serving}       # another agent: started, serving or completed
    # probe: grpc                          # or tcp, http (probePath), exec (probeCommand), none
    # failureThreshold: 1                  # failed checks in a row before a member is replaced, or never
    # maxBusySeconds: 600                  # how long a busy member may answer no check before it is replaced
    # restart: permanent                   # transient: after abnormal ends only; temporary: never
    # strategy: one_for_one                # which members restart with one that ended
    # intensity: 5                         # restarts within periodSeconds before the agent gives up; default: no limit
    # essential: false                     # if it gives up, the cluster stops
    # drainSeconds: 10                     # for requests under way, before stopSignal
    # recyclingIntervalHours: 0            # age at which an idle member is replaced; 0: never
    # recyclingMemoryMegabytes: 0          # size at which an idle member is replaced; 0: never
    # maxUnavailable: 1                    # members out of service at once for recycling or changes
    # neverRunTwice: false                 # true for a database or a queue: one member, which stops first
    # workingDirectory: .                  # from this directory; default: where the cluster was started
    # logMaxMegabytes: 10                  # size at which the output file is rotated
    # excludeFromServiceRegistry: false
    # useTLS: false                        # TLS to the members
    # clientCertificate:                   # PEM with its private key, for members that demand one
    # clientPrivateKeyFile:                # if the key has a file of its own
    # caCertificateFile:                   # CA certificates for the members; default: the system's
    clusterShutdownAction: Kill            # at shutdown members are stopped (Kill) or left running (None)

  - agentType: LoadBalancer                # without executablePath: the balancer inside the cluster,
                                           # set up in quaestor.loadbalancer.config.yml
