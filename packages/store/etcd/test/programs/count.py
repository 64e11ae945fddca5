"""A program that speaks etcd's JSON, as Patroni does: python3 count.py HOST:PORT,... SECONDS

It counts in transactions, and watches its counter. While leaders are killed it goes on at the next endpoint. It
prints what was acknowledged, what may have been done, and how many changes the watch missed.
"""

import base64
import json
import sys
import threading
import time
import urllib.error
import urllib.request

TIMEOUT_S = 10
# Nothing was done, so the same may be asked again.
NOT_DONE = ("no leader", "leader changed")


class Unknown(Exception):
    """A request may have been done."""


class Etcd:
    def __init__(self, endpoints):
        self.endpoints = endpoints

    def open(self, path, body):
        request = urllib.request.Request(f"http://{self.endpoints[0]}{path}", json.dumps(body).encode())
        return urllib.request.urlopen(request, timeout=TIMEOUT_S)

    def next(self):
        self.endpoints = self.endpoints[1:] + self.endpoints[:1]
        time.sleep(0.05)

    def ask(self, path, body, is_read=False):
        while True:
            try:
                with self.open(path, body) as answer:
                    return json.load(answer)
            except urllib.error.HTTPError as error:
                message = json.load(error).get("message", "")
                if not is_read and not any(text in message for text in NOT_DONE):
                    raise Unknown(message) from error
            except urllib.error.URLError as error:
                if not is_read and not isinstance(error.reason, ConnectionRefusedError):
                    raise Unknown(str(error)) from error
            except (OSError, ValueError) as error:
                if not is_read:
                    raise Unknown(str(error)) from error
            self.next()


def encoded(text):
    return base64.b64encode(text.encode()).decode()


KEY = encoded("python/count")


def count(etcd, end, told):
    while time.time() < end:
        found = etcd.ask("/v3/kv/range", {"key": KEY}, is_read=True).get("kvs", [])
        kv = found[0] if found else {"value": encoded("0"), "mod_revision": "0"}
        value = encoded(str(int(base64.b64decode(kv["value"])) + 1))
        compare = {"key": KEY, "target": "MOD", "result": "EQUAL", "mod_revision": kv["mod_revision"]}
        put = {"request_put": {"key": KEY, "value": value}}
        try:
            answer = etcd.ask("/v3/kv/txn", {"compare": [compare], "success": [put]})
            told["done"] += 1 if answer.get("succeeded") else 0
        except Unknown as error:
            told["unknown"] += 1
            told["last"] = str(error)


def watch(etcd, told):
    """Each put makes the next version of the key, so a gap between versions is a change that was missed."""
    start = 1
    while True:
        try:
            request = {"create_request": {"key": KEY, "start_revision": str(start)}}
            with etcd.open("/v3/watch", request) as answer:
                for line in answer:
                    for event in json.loads(line).get("result", {}).get("events", []):
                        kv = event["kv"]
                        told["missed"] += abs(int(kv["version"]) - told["seen"] - 1)
                        told["seen"] = int(kv["version"])
                        start = int(kv["mod_revision"]) + 1
        except (OSError, ValueError):
            pass
        etcd.next()


def main():
    endpoints, seconds = sys.argv[1].split(","), float(sys.argv[2])
    told = {"done": 0, "unknown": 0, "seen": 0, "missed": 0}
    threading.Thread(target=watch, args=(Etcd(endpoints), told), daemon=True).start()
    etcd = Etcd(endpoints)
    count(etcd, time.time() + seconds, told)
    kv = etcd.ask("/v3/kv/range", {"key": KEY}, is_read=True)["kvs"][0]
    until = time.time() + 2 * TIMEOUT_S
    while told["seen"] < int(kv["version"]) and time.time() < until:
        time.sleep(0.05)
    print(json.dumps({"python/count": told}))


main()
