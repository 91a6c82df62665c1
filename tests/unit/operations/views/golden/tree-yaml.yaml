schemaVersion: 1
cluster: demo
launcher_pid: null
balancer_address: 127.0.0.1:5150
registry:
  store: etcd at 10.0.0.7:2379
  state: degraded
  reason: 'no connection to 10.0.0.7:2379: Connection refused'
  locations: 4
  registered: 2
  size_bytes: null
  used_bytes: null
  quota_bytes: null
  has_alarm: false
  space_warning: ''
  since: '1970-01-12T13:46:28.000+00:00'
  for_s: 12.0
members:
- member: Worker/1
  state: serving
  reason: cluster start
  pid: 4121
  host: localhost
  port: 5161
  restarts: 1
  incarnation: 1
  failures: 0
  failed_starts: 0
  failed_checks: 0
  check: ''
  deadline: null
  recycle_at: null
  due: null
  drained: null
  awaits_idle: false
  completed: false
  is_resting: false
  failed_at: '1970-01-12T13:21:10.000+00:00'
  last_failure: exited with code 1
  failing_since: null
  beside: ''
  is_changed: false
  job: null
  error_rate: null
  ejected_at: null
  ejection: ''
  since: '1970-01-12T13:21:20.000+00:00'
  for_s: 1520.0
  has_failed_lately: true
- member: Worker/2
  state: backing_off
  reason: "FileNotFoundError: /var/lib/worker/gr\xF6\xDFe\e[2J: the model is missing; exited with code 1; failure 3 in a row, next try after 8 s"
  pid: null
  host: localhost
  port: 5162
  restarts: 4
  incarnation: 5
  failures: 3
  failed_starts: 0
  failed_checks: 0
  check: ''
  deadline: null
  recycle_at: null
  due: null
  drained: null
  awaits_idle: false
  completed: false
  is_resting: false
  failed_at: '1970-01-12T13:46:31.000+00:00'
  last_failure: "FileNotFoundError: /var/lib/worker/gr\xF6\xDFe\e[2J: the model is missing; exited with code 1"
  failing_since: null
  beside: ''
  is_changed: false
  job: null
  error_rate: null
  ejected_at: null
  ejection: ''
  since: '1970-01-12T13:46:31.000+00:00'
  for_s: 9.0
  has_failed_lately: false
- member: Worker/3
  state: starting
  reason: killed by SIGKILL; restarted
  pid: 4123
  host: localhost
  port: 5163
  restarts: 0
  incarnation: 1
  failures: 1
  failed_starts: 0
  failed_checks: 0
  check: ''
  deadline: null
  recycle_at: null
  due: null
  drained: null
  awaits_idle: false
  completed: false
  is_resting: false
  failed_at: '1970-01-12T13:46:39.000+00:00'
  last_failure: killed by SIGKILL
  failing_since: null
  beside: ''
  is_changed: false
  job: null
  error_rate: null
  ejected_at: null
  ejection: ''
  since: '1970-01-12T13:46:39.000+00:00'
  for_s: 1.0
  has_failed_lately: true
- member: Worker/4
  state: failed
  reason: exited with code 1; given up after 25 failed starts in a row
  pid: null
  host: localhost
  port: 5164
  restarts: 25
  incarnation: 1
  failures: 25
  failed_starts: 0
  failed_checks: 0
  check: ''
  deadline: null
  recycle_at: null
  due: null
  drained: null
  awaits_idle: false
  completed: false
  is_resting: false
  failed_at: '1970-01-12T13:46:31.000+00:00'
  last_failure: exited with code 1
  failing_since: null
  beside: ''
  is_changed: false
  job: null
  error_rate: null
  ejected_at: null
  ejection: ''
  since: '1970-01-12T13:46:31.000+00:00'
  for_s: 9.0
  has_failed_lately: false
- member: Worker/5
  state: stopped
  reason: stopped by hand
  pid: null
  host: localhost
  port: 5165
  restarts: 0
  incarnation: 1
  failures: 0
  failed_starts: 0
  failed_checks: 0
  check: ''
  deadline: null
  recycle_at: null
  due: null
  drained: null
  awaits_idle: false
  completed: false
  is_resting: false
  failed_at: null
  last_failure: ''
  failing_since: null
  beside: ''
  is_changed: false
  job: null
  error_rate: null
  ejected_at: null
  ejection: ''
  since: '1970-01-12T13:46:31.000+00:00'
  for_s: 9.0
  has_failed_lately: false
agents:
- agent: Worker
  phase: running
  reason: ''
  waits_for: []
  startup_retries: null
  restart_limit: null
  restart_period_s: null
  recent_restarts: []
  to_replace: []
  aborted: ''
  rolling_restarts: 0
  affected: 0
  changed: 0
  settles_at: null
- agent: Report
  phase: waiting
  reason: ''
  waits_for:
  - Worker (serving)
  startup_retries: null
  restart_limit: null
  restart_period_s: null
  recent_restarts: []
  to_replace: []
  aborted: ''
  rolling_restarts: 0
  affected: 0
  changed: 0
  settles_at: null
actors:
- name: root
  parent: null
  state: running
  reason: ''
  pid: 100
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
- name: registry
  parent: root
  state: running
  reason: ''
  pid: 100
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
- name: agent/Worker
  parent: root
  state: running
  reason: ''
  pid: 100
  restarts: 2
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
- name: agent/Worker/prober
  parent: agent/Worker
  state: backing_off
  reason: was killed
  pid: null
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
change: null
refused: []
