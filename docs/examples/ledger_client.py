"""Submits each line of stdin to a kvd/log cluster exactly once, and prints its outcome. It needs only the standard library.

    echo '{"to":"a","cents":500}' | python3 ledger_client.py HOST:PORT,HOST:PORT,... [CA CERT KEY]
"""
import http.client
import itertools
import json
import ssl
import sys
import time
import uuid

replicas = itertools.cycle(sys.argv[1].split(","))
tls = None
if len(sys.argv) > 2:
    tls = ssl.create_default_context(cafile=sys.argv[2])
    tls.load_cert_chain(sys.argv[3], sys.argv[4])


def connect():
    if tls is None:
        return http.client.HTTPConnection(next(replicas), timeout=3)
    return http.client.HTTPSConnection(next(replicas), timeout=3, context=tls)


connection = connect()


def outcome_of(status, body):
    """A proxy answers with a page of its own, which is not JSON."""
    try:
        return json.loads(body)
    except ValueError:
        if status >= 500:
            raise http.client.HTTPException(status) from None
        return {"status": status, "message": body.decode(errors="replace")}


def submit(command):
    """Every attempt has the same key, so the command is applied once, whichever replicas have got it."""
    global connection
    headers = {"Idempotency-Key": str(uuid.uuid4()), "Kvd-Timeout-Ms": "2000"}
    while True:
        try:
            connection.request("POST", "/v1/log/commands", json.dumps(command), headers)
            response = connection.getresponse()
            body = response.read()
            if response.status not in (408, 429, 502, 503, 504):
                return outcome_of(response.status, body)
        except ssl.SSLCertVerificationError:
            raise
        except (OSError, http.client.HTTPException):
            pass
        connection.close()
        time.sleep(0.1)
        connection = connect()


for line in sys.stdin:
    print(json.dumps(submit(json.loads(line))), flush=True)
