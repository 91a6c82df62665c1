# One machine with an etcd of its own, in which this cluster registers its members. Other clusters and balancers, on any
# machine, may name it as theirs: then set hostName to an address that they can reach.

clusterConfig:
  name: etcd-one-machine

agents:
  - agentType: KeyValueStore               # without executablePath: the etcd of quaestor-actors[etcd], or the one on PATH
    ports: [2379]
    # leaseTtlSeconds: 10                  # what a host has registered vanishes so long after the host did
    # dataDirectory: data                  # default: /var/lib/quaestor/... for root, else below ~/.local/state
    # clusterShutdownAction: None          # it keeps running when the cluster stops, and the next start adopts it

  - agentType: Worker
    executablePath: ../../hello_world/worker.py
    commandLineArguments: "Worker {Port}"
    processCount: 4
    ports: [5161, 5162, 5163, 5164]
    serviceNames: [Worker]
    dependsOn: {KeyValueStore: serving}
    clusterShutdownAction: Kill

  - agentType: LoadBalancer
