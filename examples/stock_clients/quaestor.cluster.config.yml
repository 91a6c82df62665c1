clusterConfig:
  name: stock-clients

agents:
  - agentType: Greeter
    executablePath: python
    commandLineArguments: "server.py {Port}"
    workingDirectory: .
    processCount: 3
    serviceNames: [Greeter]
    clusterShutdownAction: Kill

  - agentType: LoadBalancer

loadBalancerConfig:
  hostName: 127.0.0.1
  port: 5150
  xds: {port: 18000} # the balancer's port for `xds:///Greeter`
  services:
    Greeter: {xdsRetries: 4} # a greeting may run twice, so clients repeat a call that loses its member
