schemaVersion: 1
findings:
- check: ports
  severity: error
  what: "port 5161 of Worker/1 is taken by pid 77 (an\e[2Jother)"
  where: localhost:5161
  remedy: end that process, or give another port in the configuration
- check: orphans
  severity: warning
  what: 'members of demo are running without a supervisor: pid 4121, 4122'
  where: /run/quaestor/demo
  remedy: 'quaestor cluster adopts them; or stop them: quaestor down --members --cluster demo'
