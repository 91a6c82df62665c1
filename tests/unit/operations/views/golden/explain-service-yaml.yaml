schemaVersion: 1
cluster: demo
subject: Worker
member: null
process_started: null
next: null
agent: null
members: []
supervisor: null
events:
- at: '1970-01-12T13:46:30.000+00:00'
  kind: location
  subject: Worker at localhost:5162
  before: offered
  after: withheld
  reason: 'no connection to localhost:5162: closed by the server'
  pid: null
  incarnation: null
  failed: null
  restarts: null
  run: null
  exit_code: null
  duration_s: null
advice: []
output: []
output_path: null
services: []
slots: []
locations:
- 10.0.0.7:5161
- 10.0.0.8:5161
errors:
- address: 10.0.0.7:5161
  error_rate: null
  ejected_at: null
  ejection: ''
clients:
- address: 10.0.0.9:43212
  state: rejects
  node_id: old
  node_cluster: demo
  user_agent: gRPC C-core linux
  user_agent_version: 12.0.0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  services:
  - Worker
  services_without_location: []
  is_current: true
  rejections:
  - kind: cluster
    resource: Worker
    reason: 'errors validating Cluster resource: [field:lb_policy error:unknown]'
- address: 10.0.0.7:43210
  state: behind
  node_id: web-1
  node_cluster: demo
  user_agent: gRPC C-core linux
  user_agent_version: 54.0.0
  since: '1970-01-12T13:46:39.500+00:00'
  for_s: 0.5
  services:
  - Worker
  services_without_location: []
  is_current: false
  rejections: []
- address: 10.0.0.8:43211
  state: current
  node_id: cron
  node_cluster: demo
  user_agent: gRPC C-core linux
  user_agent_version: 54.0.0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  services:
  - Worker
  - Reprot
  services_without_location:
  - Reprot
  is_current: true
  rejections: []
- address: 10.0.0.8:50000
  state: current
  node_id: ''
  node_cluster: demo
  user_agent: envoy
  user_agent_version: 1.40.0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  services:
  - '*'
  services_without_location: []
  is_current: true
  rejections: []
