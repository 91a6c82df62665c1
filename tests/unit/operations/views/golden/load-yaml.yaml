schemaVersion: 1
loads:
- address: localhost:5161
  service: Worker
  scope: ''
  load: 0.5
  known_load_rate: 0.5
  current_requests: 3
  request_capacity: 4
  server_utilization: 0.42
  server_memory_usage_percent: 61.5
  started_requests: 1234
  changed_at: '2025-11-29T08:00:00.000+00:00'
