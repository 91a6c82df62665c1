clusterConfig:
  name: tiles
  applyChanges: manual            # a change of this file waits for `quaestor apply`
  api: {port: 5180}               # the web page

agents:
  Tiles:
    executablePath: worker.py     # runs with the Python that has quaestor
    commandLineArguments: "{Port} orange"
    processCount: 3
    serviceNames: [Tiles]
    startupWaitSeconds: 60        # longer than a worker needs to start
    maxCallSeconds: 60            # a worker whose call takes longer is stuck, and is replaced
    settleSeconds: 2              # the trial of a deploy; give a real one time for 20 calls
    clusterShutdownAction: Kill   # the workers stop with the cluster
  LoadBalancer: {}

loadBalancerConfig:
  hostName: 127.0.0.1
  port: 5150
  services:
    Tiles: {queue: true}          # each call waits for the first free worker
