# The generator understands JSON only; metrics, the event stream and policies are bytes.
content_type_overrides:
  text/event-stream: application/octet-stream
  application/wasm: application/octet-stream
