# The load balancer, inside the sample cluster or alone (`quaestor load-balancer`). Commented keys show their defaults.

loadBalancerConfig:
  hostName: 127.0.0.1                      # where it listens
  port: 5150
  # frontends: 1                           # processes that share the port
  # certificate:                           # PEM chain; with the key, clients connect by TLS
  # privateKeyFile:                        # PEM, without a password
  # enforceMutualTls: false              # true: clients need a certificate, too
  # caCertificateFile:                     # PEM: CA certificates for clients and services; default: the system's
  # ranking: least_loaded                  # or original, or a class of yours: package.module:Class
  # serviceResponseTimeoutSeconds: 2       # a service that answers later is left out
  # recentlyUsedTimeoutSeconds: 5          # among equals, a service handed out within this time comes last
  # loadReportMaxAgeSeconds: 60            # an older load report no longer counts
  # metrics: {port: 9150}                  # for Prometheus, when it runs alone; default: none
  # xds: {port: 18000}                     # for gRPC clients with xds:///SERVICE; default: none
  # dns: {port: 5353}                      # for everything that speaks no gRPC, on 127.0.0.1; default: none
  # services:                              # how single services are balanced: docs/reference/balancing.md
  #   Worker:
  #     queue: false                       # true: calls wait in one queue until a member has a free slot
  #     affinityKey:                       # a metadata key: calls with the same value go to the same member
  #     sameHostFirst: false               # true: members on the client's host first, until they are full
  #     slowStartSeconds: 0                # a new member's share of the calls grows for this long
  #     requestCapacity:                   # of each member that reports none
  #     xdsRetries: 0                      # above 0: its calls may run twice, so xDS clients repeat them

# Services that the balancer knows when it runs alone. It starts and stops none of them.
agents:
  - agentType: Worker
    hostName: localhost
    ports: [5161, 5162, 5163, 5164]
    serviceNames: [Worker]

  # The registry in an etcd: the services above are balanced only while it does not answer.
  # - agentType: KeyValueStore
  #   hostName: localhost
  #   ports: [2379]
