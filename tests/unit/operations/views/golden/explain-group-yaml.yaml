schemaVersion: 1
cluster: ''
subject: shop
member: null
process_started: null
next: null
agent: null
members: []
supervisor: null
events:
- at: '1970-01-12T13:46:28.000+00:00'
  kind: peers
  subject: shop
  before: server_a
  after: Worker/2@a2
  reason: 'server_a: its process has ended (pid 4121)'
  pid: null
  incarnation: null
  failed: null
  restarts: null
  run: null
  exit_code: null
  duration_s: null
- at: '1970-01-12T13:46:28.000+00:00'
  kind: peers
  subject: shop/server_a
  before: joined
  after: gone
  reason: its process has ended (pid 4121)
  pid: 4121
  incarnation: null
  failed: null
  restarts: null
  run: null
  exit_code: null
  duration_s: null
advice: []
output: []
output_path: null
group:
  group: shop
  leader: Worker/2@a2
  token: 17
  why: 'server_a: its process has ended (pid 4121)'
  leader_changes: 1
  etcd: a1:2379, a2:2379, a3:2379
  trouble: null
  lease_s: 5.0
  lease_left_s: 4.2
  members:
  - member: Worker/2@a2
    role: leads
    since: '1970-01-12T13:46:28.000+00:00'
    for_s: 12.0
    joined: '1970-01-12T13:43:30.000+00:00'
    machine: a2
    pid: 4121
    host: 10.0.0.7
    port: 8080
    metadata:
      http: "\e[2J"
    standby: false
    is_here: false
  - member: server_a
    role: follows
    since: '1970-01-12T13:43:30.000+00:00'
    for_s: 190.0
    joined: '1970-01-12T13:43:30.000+00:00'
    machine: a1
    pid: 4121
    host: 10.0.0.7
    port: 0
    metadata:
      http: 10.0.0.7:8080
      zone:
        rack: 7
    standby: false
    is_here: true
  - member: spare
    role: standby
    since: '1970-01-12T13:43:30.000+00:00'
    for_s: 190.0
    joined: '1970-01-12T13:43:30.000+00:00'
    machine: a1
    pid: 4123
    host: 10.0.0.7
    port: 0
    metadata: {}
    standby: true
    is_here: true
peer: null
