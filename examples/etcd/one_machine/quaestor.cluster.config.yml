# One machine with an etcd of its own, in which this cluster registers its members. It can grow to several hosts.

clusterConfig:
  name: etcd-one-machine
  etcd: true                               # with mutual TLS; the etcd in PATH, or else that of the extra `etcd`
  # etcd:                                  # the same, with other settings
  #   port: 2379
  #   leaseTtlSeconds: 10                  # what a host has registered vanishes so long after the host did
  #   dataDirectory: data                  # default: /var/lib/quaestor/... for root, else below ~/.local/state

agents:
  - agentType: Worker
    executablePath: ../../hello_world/worker.py
    commandLineArguments: "Worker {Port}"
    processCount: 4
    ports: [5161, 5162, 5163, 5164]
    serviceNames: [Worker]
    dependsOn: {KeyValueStore: serving}
    clusterShutdownAction: Kill

  - agentType: LoadBalancer
