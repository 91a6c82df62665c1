# Three hosts that share a registry and survive the loss of one: the same file on each of them. Put in your own addresses;
# each host finds out by its network interfaces which one it is.

clusterConfig:
  name: etcd-three-hosts
  cookieFile: cookie                       # the same secret on all hosts; etcd's certificates come from it
  hosts:
    a1: {address: 10.0.0.1}
    a2: {address: 10.0.0.2}
    a3: {address: 10.0.0.3}
  etcd: true                               # a member on each host, at the ports 2379 and 2380

agents:
  - agentType: Worker
    executablePath: worker.py              # listens where other hosts reach it; replace it by your own
    commandLineArguments: "Worker {HostName} {Port}"
    processCount: 4
    ports: [5161, 5162, 5163, 5164]
    serviceNames: [Worker]
    dependsOn: {KeyValueStore: serving}
    clusterShutdownAction: Kill

  - agentType: LoadBalancer
