# The load balancer of each host, inside its cluster; each knows the members of all three.

loadBalancerConfig:
  hostName: 127.0.0.1                      # an address of the host, for callers on other machines
  port: 5150

# On a fourth machine it runs alone, `quaestor load-balancer -c DIR`, with copies of a host's certificates:
# agents:
#   - agentType: KeyValueStore
#     hosts: [10.0.0.1, 10.0.0.2, 10.0.0.3]
#     useTLS: true
#     caCertificateFile: authority.pem
#     clientCertificate: host.pem
