# Keys, a transaction and a job, through a client that is generated from kvd's OpenAPI document. It needs generator.yml
# beside it. The generated package has a module for each operation. Those whose names end in `_json` return typed lists.
# To retry a write at another replica, pass it an `idempotency_key`.
#
# Start a cluster with `kvctl cluster up`, and run:
#
#   pip install openapi-python-client
#   openapi-python-client generate --url http://127.0.0.1:15000/v1/openapi.json \
#     --config generator.yml --meta none --output-path kvd_client
#   python3 openapi_example.py
from kvd_client import Client
from kvd_client.api.keys import get_key, list_keys_json, put_key
from kvd_client.api.queues import add_job
from kvd_client.api.transactions import run_transaction
from kvd_client.api.workers import finish_job, take_job
from kvd_client.models import Condition, Transaction, TxnOperation, TxnPut
from kvd_client.types import File

# With authentication, use AuthenticatedClient(base_url=..., token="kvd_...").
client = Client(base_url="http://127.0.0.1:15000")

put_key.sync("images/logo.png", client=client, body=File(b"\x89PNG\x00"))
print(get_key.sync("images/logo.png", client=client).payload.read())  # prints: b'\x89PNG\x00'

for entry in list_keys_json.sync(client=client, prefix="images/").items:
    print(entry.key)  # prints: images/logo.png

# An error is returned, not raised.
print(get_key.sync("absent", client=client).code)  # prints: KVD_NOT_FOUND

reserve_name = Transaction(
    if_=[Condition(key="users/ada", exists=False)],
    then=[TxnOperation(put=TxnPut(key="users/ada", value="Ada"))],
)
print(run_transaction.sync(client=client, body=reserve_name).succeeded)  # prints: True

add_job.sync("mails", client=client, body={"to": "ada@example.com"})
job = take_job.sync("mails", client=client, wait_ms=20_000)
print(job.data["to"])  # prints: ada@example.com
print(finish_job.sync("mails", job.id, client=client, claim=job.claim, body="sent").state)  # prints: done
