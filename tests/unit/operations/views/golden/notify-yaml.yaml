schemaVersion: 1
receivers:
- name: ops
  by: mail
  unsent: 0
  problem: ''
  incidents:
  - Worker/2
  - host a3
  trial:
    arrived: true
    problem: ''
- name: slack
  by: webhook
  unsent: 2
  problem: ''
  incidents: []
  trial:
    arrived: false
    problem: HTTP 404 Not Found
