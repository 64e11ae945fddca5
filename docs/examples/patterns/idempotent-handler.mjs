// An idempotent HTTP handler. A client that gets no response to a `POST` cannot know whether the request was executed,
// so it sends the request again. To make that safe, have clients send an `Idempotency-Key` header. Store the response
// under that key in the same transaction that makes the change, on the condition that the key is new.
//
//   node idempotent-handler.mjs
//
// Guaranteed: the change is applied at most once for each account and `Idempotency-Key`, even if the server crashes.
// This also holds after an unknown outcome: the client's retry either makes the change or gets the stored response.
//
// Not guaranteed:
// - A request that is repeated after the stored response has expired counts as a new request.
// - Only changes in the transaction are covered. To call another system, add a job in the transaction with
//   `op.enqueue`, and make the call in that job.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { compare, connect, op } from 'kvd';

const kv = await connect({ endpoints: '127.0.0.1:15000' });

async function deposit(idempotencyKey, { account, cents }) {
  const key = `idempotency/${account}/${idempotencyKey}`;
  const response = { status: 201, body: { depositId: crypto.randomUUID(), cents } };
  // The stored response expires after a day.
  const ttlMs = 86_400_000;

  const { succeeded, results } = await kv
    .txn()
    .if(compare.absent(key))
    .then(op.add(`balances/${account}`, cents), op.put(key, JSON.stringify(response), { ttlMs }))
    .else(op.get(key))
    .commit();
  if (succeeded) return response;

  const first = results[0].entry.json();
  if (first.body.cents === cents) return first;
  return { status: 422, body: { error: 'this Idempotency-Key was used for a different request' } };
}

async function respond(request, response) {
  const reply = ({ status, body }) =>
    response.writeHead(status, { 'Content-Type': 'application/json' }).end(JSON.stringify(body));
  const idempotencyKey = request.headers['idempotency-key'];
  if (!idempotencyKey) return reply({ status: 400, body: { error: 'Idempotency-Key is required' } });
  try {
    // A real handler authenticates the caller and validates the body here.
    reply(await deposit(idempotencyKey, await json(request)));
  } catch {
    reply({ status: 503, body: { error: 'try again with the same Idempotency-Key' } });
  }
}

const server = createServer((request, response) => void respond(request, response));
await once(server.listen(0, '127.0.0.1'), 'listening');

// Two requests with the same key make one deposit and get the same response, even if they arrive at the same time or at
// different instances of your server.
const post = async () => {
  const response = await fetch(`http://127.0.0.1:${server.address().port}/deposits`, {
    method: 'POST',
    headers: { 'Idempotency-Key': 'c0ffee' },
    body: JSON.stringify({ account: 'ann', cents: 500 }),
  });
  return response.json();
};
const [first, second] = await Promise.all([post(), post()]);
console.log(first.depositId === second.depositId, (await kv.get('balances/ann')).text()); // prints: true 500

server.close();
await kv.close();
