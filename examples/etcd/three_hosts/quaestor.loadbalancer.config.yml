# The load balancer of each host, inside its cluster; each knows the members of all three. On a fourth machine it runs
# alone: `quaestor load-balancer -c DIR`.

loadBalancerConfig:
  hostName: 127.0.0.1                      # an address of the host, for callers on other machines
  port: 5150

agents:
  - agentType: KeyValueStore
    hosts: [10.0.0.1, 10.0.0.2, 10.0.0.3]
    ports: [2379]
