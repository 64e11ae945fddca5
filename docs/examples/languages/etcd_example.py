# A compare-and-swap, a watch and a lock, with the package etcd3. That package needs a version of protobuf below 4.
#
# Start a cluster with `kvctl cluster up --etcd`, and run:
#
#   pip install etcd3 'protobuf<4'
#   python3 etcd_example.py
import etcd3

etcd = etcd3.client(host="127.0.0.1", port=2379)

etcd.put("config/color", "blue")
value, metadata = etcd.get("config/color")
print(value.decode())  # prints: blue

events, cancel = etcd.watch_prefix("config/", start_revision=metadata.mod_revision + 1)
etcd.replace("config/color", "blue", "green")  # a compare-and-swap
print(next(events).value.decode())  # prints: green
cancel()

with etcd.lock("nightly-report", ttl=60) as lock:
    print(lock.is_acquired())  # prints: True
