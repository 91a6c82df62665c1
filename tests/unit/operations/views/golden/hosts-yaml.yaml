schemaVersion: 1
cluster: demo
host: a2
coordinator: null
differences: []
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
  members: 2
  serving: 1
  coordinates: null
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
  members: 3
  serving: 1
  coordinates: null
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
  members: 2
  serving: 1
  coordinates: null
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
  members: null
  serving: null
  coordinates: null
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
  members: 2
  serving: 1
  coordinates: null
