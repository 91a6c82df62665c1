schemaVersion: 1
balancer: 127.0.0.1:5150
service: Worker
scope: ''
is_ranked: true
locations:
- service: Worker
  scope: ''
  host: localhost
  port: 5162
  use_tls: false
- service: Worker
  scope: blue
  host: fe80::1:2:3:4
  port: 5161
  use_tls: true
- service: Worker
  scope: ''
  host: a-host-with-a-long-name.rack-7.example.net
  port: 5161
  use_tls: null
