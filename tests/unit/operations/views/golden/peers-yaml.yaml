schemaVersion: 1
groups:
- group: bank
  leader: null
  token: null
  why: ''
  leader_changes: 1
  etcd: the peers daemon's own
  trouble: 'no connection: Connection refused'
  lease_s: 5.0
  lease_left_s: null
  members:
  - member: b1
    role: standby
    since: '1970-01-12T13:43:30.000+00:00'
    for_s: 190.0
    joined: '1970-01-12T13:43:30.000+00:00'
    machine: a1
    pid: 4121
    host: 10.0.0.7
    port: 0
    metadata: {}
    standby: true
    is_here: true
- group: cache
  leader: null
  token: null
  why: ''
  leader_changes: 1
  etcd: the peers daemon's own
  trouble: 'no connection: Connection refused'
  lease_s: 5.0
  lease_left_s: null
  members:
  - member: c1
    role: member
    since: '1970-01-12T13:43:30.000+00:00'
    for_s: 190.0
    joined: '1970-01-12T13:43:30.000+00:00'
    machine: a1
    pid: 4121
    host: 10.0.0.7
    port: 0
    metadata: {}
    standby: false
    is_here: true
  - member: c2
    role: member
    since: '1970-01-12T13:43:30.000+00:00'
    for_s: 190.0
    joined: '1970-01-12T13:43:30.000+00:00'
    machine: a1
    pid: 4121
    host: 10.0.0.7
    port: 0
    metadata: {}
    standby: false
    is_here: true
- group: jobs
  leader: null
  token: null
  why: ''
  leader_changes: 1
  etcd: the peers daemon's own
  trouble: 'no connection: Connection refused'
  lease_s: 5.0
  lease_left_s: null
  members:
  - member: j1
    role: follows
    since: '1970-01-12T13:43:30.000+00:00'
    for_s: 190.0
    joined: '1970-01-12T13:43:30.000+00:00'
    machine: a1
    pid: 4121
    host: 10.0.0.7
    port: 0
    metadata: {}
    standby: false
    is_here: true
- group: shop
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
etcds:
- etcd: a1:2379, a2:2379, a3:2379
  trouble: null
  lease_s: 5.0
  lease_left_s: 4.2
  hosts: []
  waiting: []
  space: null
- etcd: the peers daemon's own
  trouble: 'no connection: Connection refused'
  lease_s: 5.0
  lease_left_s: null
  hosts: []
  waiting: []
  space: null
