# A member that turns unhealthy after 100 seconds, and one that stays healthy. The balancer leaves the first one out at
# once, so clients notice nothing. It finishes its requests, and is restarted. `quaestor events -f` shows it.

clusterConfig:
  name: turning-unhealthy

agents:
  - agentType: Turning
    executablePath: ../hello_world/worker.py
    commandLineArguments: "Worker {Port} 100"  # seconds until it reports NOT_SERVING
    serviceNames: [Worker]
    clusterShutdownAction: Kill

  - agentType: Steady
    executablePath: ../hello_world/worker.py
    commandLineArguments: "Worker {Port}"
    serviceNames: [Worker]
    clusterShutdownAction: Kill

  - agentType: LoadBalancer

loadBalancerConfig:
  hostName: 127.0.0.1
  port: 5150
