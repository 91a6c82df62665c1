schemaVersion: 1
cluster: demo
actions:
- action: change
  subject: demo
  reason: 'heartBeatIntervalSeconds: 30 -> 10; memberMaxStartupRetries: 25 -> 5'
  changes:
  - key: heartBeatIntervalSeconds
    before: 30
    after: 10
  - key: memberMaxStartupRetries
    before: 25
    after: 5
  step: 0
  effect: ''
  has_gap: false
- action: replace
  subject: Worker/1
  reason: 'environmentVariables: PASSWORD changed; ports: not set -> 5161-5164'
  changes:
  - key: environmentVariables.PASSWORD
    before: '***'
    after: '*** (new)'
  - key: ports
    before: []
    after:
    - 5161
    - 5162
    - 5163
    - 5164
  step: 0
  effect: ''
  has_gap: false
- action: replace
  subject: Worker/2
  reason: 'environmentVariables: PASSWORD changed; ports: not set -> 5161-5164'
  changes:
  - key: environmentVariables.PASSWORD
    before: '***'
    after: '*** (new)'
  - key: ports
    before: []
    after:
    - 5161
    - 5162
    - 5163
    - 5164
  step: 0
  effect: ''
  has_gap: false
- action: replace
  subject: Worker/3
  reason: 'environmentVariables: PASSWORD changed; ports: not set -> 5161-5164'
  changes:
  - key: environmentVariables.PASSWORD
    before: '***'
    after: '*** (new)'
  - key: ports
    before: []
    after:
    - 5161
    - 5162
    - 5163
    - 5164
  step: 0
  effect: ''
  has_gap: false
- action: replace
  subject: Worker/4
  reason: 'environmentVariables: PASSWORD changed; ports: not set -> 5161-5164'
  changes:
  - key: environmentVariables.PASSWORD
    before: '***'
    after: '*** (new)'
  - key: ports
    before: []
    after:
    - 5161
    - 5162
    - 5163
    - 5164
  step: 0
  effect: ''
  has_gap: false
- action: start
  subject: Worker/5
  reason: added
  changes: []
  step: 0
  effect: ''
  has_gap: false
- action: stop
  subject: Report
  reason: 12 members, no longer configured, and their reason is a long one
  changes: []
  step: 0
  effect: ''
  has_gap: false
steps:
- step: 1
  text: prove Worker
- step: 2
  text: replace Worker
- step: 3
  text: commit
digest: 5c1e07ab-93f2d4c0
under_way: []
