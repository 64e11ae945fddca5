"""A worker that needs nothing but HTTP: python3 worker.py 127.0.0.1:15000,127.0.0.1:15001

Give it a job: kvctl queue add words '{"text":"count these words"}'
"""
import itertools
import json
import sys
import time
from http.client import HTTPException
from threading import Event, Thread
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

replicas = itertools.cycle((sys.argv[1] if len(sys.argv) > 1 else "127.0.0.1:15000").split(","))
replica = next(replicas)


def post(path, body=""):
    """Returns the answer, or None if it is empty or the job is no longer ours. Tries replicas until one answers."""
    global replica
    while True:
        request = Request(f"http://{replica}/v1/queues/words/{path}", body.encode(), method="POST")
        try:
            with urlopen(request, timeout=30) as answer:
                return json.loads(answer.read() or "null")
        except HTTPError as error:
            if error.code == 409:
                return None
            if error.code < 500:
                raise
        except (OSError, HTTPException):
            pass
        replica = next(replicas)
        time.sleep(0.2)


def send(job, action, body=""):
    return post(f"{quote(job['id'], safe='')}/{action}?claim={job['claim']}", body)


def renew_claim(job, ended):
    """Another worker gets the job unless its claim is renewed within the TTL."""
    while not ended.wait(job["ttlMs"] / 1000 / 3):
        if send(job, "keep-alive") is None:
            return


def handle(data):
    return {"words": len(data["text"].split())}


while True:
    job = post("take?wait_ms=20000&ttl_ms=30000")
    if job is None:
        continue
    ended = Event()
    Thread(target=renew_claim, args=(job, ended), daemon=True).start()
    try:
        action, body = "finish", json.dumps(handle(job["data"]))
    except Exception as error:
        action, body = "fail", repr(error)
    send(job, action, body)
    ended.set()
