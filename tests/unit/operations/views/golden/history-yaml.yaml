schemaVersion: 1
cluster: demo
entries:
- number: 1
  at: '1970-01-12T13:48:20.000+00:00'
  by: root
  how: launched
  in_force: false
  result: good
  reason: ''
  judged_at: '1970-01-12T13:48:32.000+00:00'
  former: null
  canary: null
  actions: []
  steps: []
  files:
  - /srv/shop/current/quaestor.cluster.config.yml
  links:
    /srv/shop/current: /srv/shop/releases/41
- number: 2
  at: '1970-01-12T13:50:00.000+00:00'
  by: anna
  how: the file was saved
  in_force: false
  result: rolled_back
  reason: "Worker/1: KeyError: 'gr\xF6\xDFe\e[2J'; exited with code 3; did not serve within 8 s"
  judged_at: '1970-01-12T13:50:12.000+00:00'
  former: 1
  canary: null
  actions:
  - 'replace  Worker/1: arguments changed'
  - 'replace  Worker/2: arguments changed'
  steps:
  - prove Worker
  - commit
  files:
  - /srv/shop/current/quaestor.cluster.config.yml
  links:
    /srv/shop/current: /srv/shop/releases/41
- number: 3
  at: '1970-01-12T13:51:40.000+00:00'
  by: anna
  how: the file was saved
  in_force: false
  result: paused
  reason: "Worker/1: KeyError: 'gr\xF6\xDFe\e[2J'; exited with code 3; did not serve within 8 s"
  judged_at: '1970-01-12T13:51:52.000+00:00'
  former: 1
  canary: null
  actions:
  - 'replace  Worker/1: arguments changed'
  - 'replace  Worker/2: arguments changed'
  - 'replace  Worker/3: arguments changed'
  steps: []
  files:
  - /srv/shop/current/quaestor.cluster.config.yml
  links:
    /srv/shop/current: /srv/shop/releases/41
- number: 4
  at: '1970-01-12T13:53:20.000+00:00'
  by: anna
  how: the file was saved
  in_force: false
  result: replaced
  reason: ''
  judged_at: '1970-01-12T13:53:32.000+00:00'
  former: 1
  canary: null
  actions:
  - 'replace  Worker/1: arguments changed'
  - 'replace  Worker/2: arguments changed'
  - 'replace  Worker/3: arguments changed'
  steps: []
  files:
  - /srv/shop/current/quaestor.cluster.config.yml
  links:
    /srv/shop/current: /srv/shop/releases/41
- number: 5
  at: '1970-01-12T13:55:00.000+00:00'
  by: anna
  how: apply
  in_force: false
  result: aborted
  reason: aborted by ben
  judged_at: '1970-01-12T13:55:12.000+00:00'
  former: 1
  canary: '1'
  actions:
  - 'replace  Worker/1: arguments changed'
  - 'replace  Worker/2: arguments changed'
  - 'replace  Worker/3: arguments changed'
  steps: []
  files:
  - /srv/shop/current/quaestor.cluster.config.yml
  links:
    /srv/shop/current: /srv/shop/releases/41
- number: 6
  at: '1970-01-12T13:56:40.000+00:00'
  by: anna
  how: rollback to 1
  in_force: true
  result: good
  reason: ''
  judged_at: '1970-01-12T13:56:52.000+00:00'
  former: 1
  canary: null
  actions:
  - 'replace  Worker/1: arguments changed'
  - 'replace  Worker/2: arguments changed'
  - 'replace  Worker/3: arguments changed'
  steps: []
  files:
  - /srv/shop/current/quaestor.cluster.config.yml
  links:
    /srv/shop/current: /srv/shop/releases/41
