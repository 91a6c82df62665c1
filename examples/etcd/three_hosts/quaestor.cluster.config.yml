# Three hosts that share a registry and survive the loss of one: the same file on each of them. Put in your own addresses;
# each host finds out by its network interfaces which one it is.

clusterConfig:
  name: etcd-three-hosts

agents:
  - agentType: KeyValueStore
    hosts: [10.0.0.1, 10.0.0.2, 10.0.0.3]
    ports: [2379]                          # for clients, on every host
    peerPort: 2380                         # among the three
    # hostName: 10.0.0.1                   # which one this is, if that cannot be found out
    # Everybody who reaches these ports can change the registry. On a network that is not yours alone:
    # useTLS: true
    # caCertificateFile: ca.pem
    # clientCertificate: client.pem
    # clientPrivateKeyFile: client.key
    # commandLineArguments: >-
    #   --cert-file=/etc/quaestor/server.pem --key-file=/etc/quaestor/server.key
    #   --peer-cert-file=/etc/quaestor/server.pem --peer-key-file=/etc/quaestor/server.key
    #   --client-cert-auth --trusted-ca-file=/etc/quaestor/ca.pem
    #   --peer-client-cert-auth --peer-trusted-ca-file=/etc/quaestor/ca.pem

  - agentType: Worker
    executablePath: worker.py              # listens where other hosts reach it; replace it by your own
    commandLineArguments: "Worker {HostName} {Port}"
    processCount: 4
    ports: [5161, 5162, 5163, 5164]
    # hostName: 10.0.0.1                   # default: which of the hosts this is; under that it is registered
    serviceNames: [Worker]
    dependsOn: {KeyValueStore: serving}
    clusterShutdownAction: Kill

  - agentType: LoadBalancer
