schemaVersion: 1
source: etcd at 10.0.0.7:2379
has_leases: true
registrations:
- key: services//Worker/10.0.0.7/5161/http
  scope: ''
  service: Worker
  host: 10.0.0.7
  port: 5161
  use_tls: false
  owner: unknown
  owner_record: null
  lease: null
  health: no_answer
  health_reason: no answer within 2 s
- key: services//Worker/10.0.0.8/5161/http
  scope: ''
  service: Worker
  host: 10.0.0.8
  port: 5161
  use_tls: false
  owner: hello-world-of-many-machines on a1.rack-7.example.net
  owner_record:
    cluster: hello-world-of-many-machines
    host: a1.rack-7.example.net
    pid: 4121
  lease:
    id: 000000000000007b
    left_s: 7.31
    ttl_s: 10.0
  health: null
  health_reason: null
- key: services/blue/Worker/::1/5161/https
  scope: blue
  service: Worker
  host: ::1
  port: 5161
  use_tls: true
  owner: Worker of demo
  owner_record: null
  lease: null
  health: serving
  health_reason: ''
strangers:
- services/garbage
