schemaVersion: 1
checks:
- address: localhost:5161
  service: Worker
  status: NOT_SERVING
  reason: the server says so
