schemaVersion: 1
groups:
- group: shop
  leader: server_a
  token: 17
  why: ''
  leader_changes: 1
  etcd: the peers daemon's own at 10.0.0.1:7170
  trouble: null
  lease_s: 5.0
  lease_left_s: 4.2
  members:
  - member: server_a
    role: leads
    since: '1970-01-12T13:46:28.000+00:00'
    for_s: 12.0
    joined: '1970-01-12T13:43:30.000+00:00'
    machine: a1
    pid: 4121
    host: 10.0.0.7
    port: 0
    metadata: {}
    standby: false
    is_here: true
  - member: server_b
    role: follows
    since: '1970-01-12T13:43:30.000+00:00'
    for_s: 190.0
    joined: '1970-01-12T13:43:30.000+00:00'
    machine: a2
    pid: 4121
    host: 10.0.0.7
    port: 0
    metadata: {}
    standby: false
    is_here: true
etcds:
- etcd: the peers daemon's own at 10.0.0.1:7170
  trouble: null
  lease_s: 5.0
  lease_left_s: 4.2
  hosts:
  - host: 10.0.0.1:7170
    is_here: true
    state: serves
    since: null
  - host: 10.0.0.2:7170
    is_here: false
    state: serves
    since: null
  - host: 10.0.0.3:7170
    is_here: false
    state: lost
    since: '1970-01-12T13:43:30.000+00:00'
  waiting: []
  space: null
- etcd: the peers daemon's own at 10.0.0.1:7171
  trouble: the first start needs all hosts at once, and 10.0.0.4:7171 does not answer
  lease_s: 5.0
  lease_left_s: null
  hosts:
  - host: 10.0.0.1:7170
    is_here: true
    state: waits
    since: null
  - host: 10.0.0.4:7170
    is_here: false
    state: null
    since: null
  waiting:
  - member: jobs/j1
    pid: 4124
  space: null
