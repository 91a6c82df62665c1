schemaVersion: 1
cluster: demo
entries:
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
difference:
- '--- /a/b.yml'
- +++ /a/b.yml
- '@@ -1,2 +1,2 @@'
- ' agents:'
- '-  - PASSWORD: ***'
- '+  - PASSWORD: ***'
