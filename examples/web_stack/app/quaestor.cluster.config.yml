clusterConfig:
  name: shop
  applyChanges: manual
  memberMaxStartupRetries: never

agentDefaults:
  startupWaitSeconds: 30
  probeIntervalSeconds: 5
  failureThreshold: 3

include: conf.d/*.yml

agents:
  Redis:
    executablePath: redis-server
    commandLineArguments: --bind 127.0.0.1 --port {Port} --appendonly yes --supervised systemd
    workingDirectory: ../shared
    ports: [6380]
    probe: notify
    neverRunTwice: true

  Migrate:
    executablePath: ../shared/venv/bin/python
    commandLineArguments: migrate.py
    workingDirectory: .
    envFile: ../shared/secrets.env
    probe: none
    restart: temporary
    dependsOn: {Redis: serving}

  Web:
    executablePath: ../shared/venv/bin/gunicorn
    commandLineArguments: --bind {HostName}:{Port} --workers 2 --no-control-socket web:application
    workingDirectory: .
    envFile: ../shared/secrets.env
    processCount: 2
    probe: http
    serviceNames: [web]
    drainSeconds: 3
    stopSignalTarget: main
    dependsOn: {Migrate: completed}

  Worker:
    executablePath: ../shared/venv/bin/celery
    commandLineArguments: --app tasks worker --loglevel info --concurrency 4 --without-mingle --without-gossip
    workingDirectory: .
    envFile: ../shared/secrets.env
    probe: notify
    stopSignalTarget: main
    maxShutdownTimeSeconds: 120
    dependsOn: {Migrate: completed}

  Report:
    executablePath: ../shared/venv/bin/python
    commandLineArguments: report.py
    workingDirectory: .
    envFile: ../shared/secrets.env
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
