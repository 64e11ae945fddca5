# For openapi_example.py. The generator does not know JSON lines, and would warn about the operations that return them.
content_type_overrides:
  application/x-ndjson: text/plain
