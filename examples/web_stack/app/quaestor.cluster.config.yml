clusterConfig:
  name: web-stack
  applyChanges: manual

agentDefaults:
  clusterShutdownAction: Kill
  hostName: 127.0.0.1
  startupWaitSeconds: 30

agents:
  Redis:
    executablePath: redis-server
    commandLineArguments: --bind {HostName} --port {Port} --appendonly yes --supervised systemd
    workingDirectory: ../shared
    ports: [6380]
    probe: notify
    neverRunTwice: true

  Migrate:
    executablePath: python
    commandLineArguments: migrate.py
    workingDirectory: .
    probe: none
    restart: temporary

  Web:
    executablePath: gunicorn
    commandLineArguments: --bind {HostName}:{Port} --workers 2 --no-control-socket web:application
    workingDirectory: .
    envFile: ../shared/secrets.env
    processCount: 2
    probe: http
    serviceNames: [web]
    drainSeconds: 3
    stopSignalTarget: main
    dependsOn: {Redis: serving, Migrate: completed}

  Worker:
    executablePath: celery
    commandLineArguments: --app tasks worker --loglevel info --concurrency 4 --without-mingle --without-gossip
    workingDirectory: .
    envFile: ../shared/secrets.env
    probe: notify
    stopSignalTarget: main
    maxShutdownTimeSeconds: 120
    dependsOn: {Redis: serving, Migrate: completed}

  Report:
    executablePath: python
    commandLineArguments: report.py
    workingDirectory: .
    schedule: "30 2 * * *"
    maxRunSeconds: 600

  Proxy:
    executablePath: haproxy
    commandLineArguments: -Ws -f haproxy.cfg
    workingDirectory: ../shared
    ports: [8080]
    probe: notify
    stopSignal: SIGUSR1
    stopSignalTarget: main
    dependsOn: {Web: serving}

  LoadBalancer: {}

loadBalancerConfig:
  port: 5150
  dns: {port: 8053}
