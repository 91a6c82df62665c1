# The load balancer inside the cluster. It reads the cluster's etcd.

loadBalancerConfig:
  hostName: 127.0.0.1
  port: 5150
