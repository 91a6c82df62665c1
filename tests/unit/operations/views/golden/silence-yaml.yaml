schemaVersion: 1
cluster: demo
silences:
- target: '@a3'
  agent: ''
  host: a3
  since: '1970-01-12T13:45:40.000+00:00'
  until: '1970-01-12T15:46:40.000+00:00'
  by: anna
  comment: new disk
- target: Worker
  agent: Worker
  host: ''
  since: '1970-01-12T13:46:10.000+00:00'
  until: '1970-01-12T13:48:10.000+00:00'
  by: deploy-bot
  comment: ''
