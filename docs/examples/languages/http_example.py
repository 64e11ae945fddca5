# Writes and reads a key over HTTP, with only the standard library.
#
# Start a cluster with `kvctl cluster up`, and run:
#
#   python3 http_example.py
from urllib.request import Request, urlopen

url = "http://127.0.0.1:15000/v1/kv/greeting"
urlopen(Request(url, b"hello from Python", method="PUT"))
print(urlopen(url).read().decode())  # prints: hello from Python
