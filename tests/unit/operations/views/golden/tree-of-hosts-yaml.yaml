schemaVersion: 1
cluster: demo
host: a2
hosts:
- name: a1
  address: 10.0.0.1:7071
  state: joined
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  reason: ''
  is_current: true
  answered: '1970-01-12T13:46:40.000+00:00'
  configuration: null
  release: null
  version: null
  scaled: []
  drained: false
  balancer_address: 127.0.0.1:5150
  registry: null
  change: null
- name: a2
  address: 10.0.0.2:7071
  state: here
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  reason: ''
  is_current: true
  answered: '1970-01-12T13:46:40.000+00:00'
  configuration: null
  release: null
  version: null
  scaled: []
  drained: false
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
  change: null
- name: a3
  address: 10.0.0.3:7071
  state: lost
  since: '1970-01-12T13:46:28.000+00:00'
  for_s: 12.0
  reason: no longer responds
  is_current: false
  answered: '1970-01-12T13:46:26.000+00:00'
  configuration: null
  release: null
  version: null
  scaled: []
  drained: false
  balancer_address: 127.0.0.1:5150
  registry: null
  change: null
- name: a4
  address: 10.0.0.4:7071
  state: awaited
  since: '1970-01-12T13:45:40.000+00:00'
  for_s: 60.0
  reason: not heard yet
  is_current: false
  answered: null
  configuration: null
  release: null
  version: null
  scaled: []
  drained: false
  balancer_address: null
  registry: null
  change: null
- name: a5
  address: 10.0.0.5:7071
  state: joined
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  reason: does not answer within 1 s
  is_current: false
  answered: '1970-01-12T13:45:30.000+00:00'
  configuration: null
  release: null
  version: null
  scaled: []
  drained: false
  balancer_address: 127.0.0.1:5150
  registry: null
  change: null
coordinator: null
differences: []
launcher_pid: 99
balancer_address: 127.0.0.1:5150
registry: null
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
  cluster_host: a2
  is_current: true
- member: Worker/2
  state: backing_off
  reason: exited with code 1
  pid: null
  host: localhost
  port: null
  restarts: 4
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
  cluster_host: a1
  is_current: true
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
  cluster_host: a2
  is_current: true
- member: Worker/2
  state: backing_off
  reason: exited with code 1
  pid: null
  host: localhost
  port: null
  restarts: 4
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
  cluster_host: a3
  is_current: false
- member: Worker/2
  state: backing_off
  reason: exited with code 1
  pid: null
  host: localhost
  port: null
  restarts: 4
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
  cluster_host: a5
  is_current: false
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
  cluster_host: a2
  is_current: true
- member: Worker/10
  state: serving
  reason: cluster start
  pid: 4130
  host: localhost
  port: 5170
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
  cluster_host: a1
  is_current: true
- member: Worker/10
  state: serving
  reason: cluster start
  pid: 4130
  host: localhost
  port: 5170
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
  cluster_host: a3
  is_current: false
- member: Worker/10
  state: serving
  reason: cluster start
  pid: 4130
  host: localhost
  port: 5170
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
  cluster_host: a5
  is_current: false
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
  cluster_host: a1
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
  cluster_host: a2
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
  cluster_host: a2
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
  cluster_host: a3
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
  cluster_host: a5
actors:
- name: root
  parent: null
  state: running
  reason: ''
  pid: 100
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a1
- name: registry
  parent: root
  state: running
  reason: ''
  pid: 100
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a1
- name: agent/Worker
  parent: root
  state: running
  reason: ''
  pid: 100
  restarts: 2
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a1
- name: agent/Worker/prober
  parent: agent/Worker
  state: backing_off
  reason: was killed
  pid: null
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a1
- name: root
  parent: null
  state: running
  reason: ''
  pid: 100
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a2
- name: registry
  parent: root
  state: running
  reason: ''
  pid: 100
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a2
- name: agent/Worker
  parent: root
  state: running
  reason: ''
  pid: 100
  restarts: 2
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a2
- name: agent/Worker/prober
  parent: agent/Worker
  state: backing_off
  reason: was killed
  pid: null
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a2
- name: root
  parent: null
  state: running
  reason: ''
  pid: 100
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a3
- name: registry
  parent: root
  state: running
  reason: ''
  pid: 100
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a3
- name: agent/Worker
  parent: root
  state: running
  reason: ''
  pid: 100
  restarts: 2
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a3
- name: agent/Worker/prober
  parent: agent/Worker
  state: backing_off
  reason: was killed
  pid: null
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a3
- name: root
  parent: null
  state: running
  reason: ''
  pid: 100
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a5
- name: registry
  parent: root
  state: running
  reason: ''
  pid: 100
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a5
- name: agent/Worker
  parent: root
  state: running
  reason: ''
  pid: 100
  restarts: 2
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a5
- name: agent/Worker/prober
  parent: agent/Worker
  state: backing_off
  reason: was killed
  pid: null
  restarts: 0
  since: '1970-01-12T12:45:00.000+00:00'
  for_s: 3700.0
  cluster_host: a5
change: null
refused: []
