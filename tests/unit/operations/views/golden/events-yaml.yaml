schemaVersion: 1
cluster: demo
events:
- at: '1970-01-12T13:45:40.000+00:00'
  kind: cluster
  subject: demo
  before: null
  after: running
  reason: launched
  pid: null
  incarnation: null
  failed: null
  restarts: null
  run: null
  exit_code: null
  duration_s: null
- at: '1970-01-12T13:46:27.655+00:00'
  kind: registry
  subject: registry
  before: following
  after: degraded
  reason: 'etcd at 10.0.0.7:2379: no connection to 10.0.0.7:2379: Connection refused'
  pid: null
  incarnation: null
  failed: null
  restarts: null
  run: null
  exit_code: null
  duration_s: null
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
- at: '1970-01-12T13:46:31.000+00:00'
  kind: member
  subject: Worker/2
  before: starting
  after: backing_off
  reason: "FileNotFoundError: /var/lib/worker/gr\xF6\xDFe\e[2J: the model is missing; exited with code 1; failure 3 in a row, next try after 8 s"
  pid: null
  incarnation: 5
  failed: true
  restarts: 4
  run: null
  exit_code: null
  duration_s: null
- at: '1970-01-12T13:46:31.000+00:00'
  kind: member
  subject: Worker/1
  before: starting
  after: serving
  reason: cluster start
  pid: 4121
  incarnation: 1
  failed: null
  restarts: 0
  run: null
  exit_code: null
  duration_s: null
