// A shop that loses no order and bills none twice, whichever of its copies dies, and whenever. Three copies of this
// program are one cluster, because each embeds a replica. Start them in three terminals; the first time, the shop
// opens when all three are there:
//     node packages/sdk/client/examples/shop.mjs 1
//     node packages/sdk/client/examples/shop.mjs 2
//     node packages/sdk/client/examples/shop.mjs 3
// The customer numbers an order, and sends it again, to any copy, until there is an answer:
//     curl -X PUT http://127.0.0.1:8001/orders/17 -d '{ "customer": "ann", "cents": 1250 }'
//     curl http://127.0.0.1:8002/bills/ann
import { compare, op } from '@kvd/client';
import { startReplica } from '@kvd/embed';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

const [copy, firstPort = 8000] = process.argv.slice(2).map(Number);
const peers = Object.fromEntries([1, 2, 3].map((id) => [id, `127.0.0.1:${firstPort + 10 + id}`]));
const replica = await startReplica({ id: copy, peers, data: `shop-data/${copy}` });
const kv = await replica.connect({ principal: `shop ${copy}` });

async function takeOrder(number, { customer, cents }) {
  const key = `order/${number}`;
  const order = JSON.stringify({ customer, cents });
  // The order and the bill change together or not at all. If the order already exists, this is a retry: the
  // customer did not get the response.
  const { succeeded, results } = await kv
    .txn()
    .if(compare.absent(key))
    .then(op.put(key, order), op.add(`bill/${customer}`, cents))
    .else(op.get(key))
    .commit();
  return succeeded ? order : results[0].entry.text();
}

async function answer({ method, url }, body) {
  const [, what, name] = url.split('/');
  if (method === 'PUT' && what === 'orders') return takeOrder(name, JSON.parse(body));
  if (method === 'GET' && what === 'bills') return (await kv.get(`bill/${name}`))?.text() ?? '0';
  return 'PUT /orders/NUMBER or GET /bills/CUSTOMER';
}

const server = createServer((request, response) => {
  const answering = text(request).then((body) => answer(request, body));
  answering.then(
    (said) => response.end(`${said}\n`),
    (error) => {
      // 503: retry. The order may or may not have been stored; a retry is safe in both cases.
      const isWrong = error instanceof SyntaxError || error.code === 'KVD_BAD_REQUEST';
      response.writeHead(isWrong ? 400 : 503).end(`${error.message}\n`);
    },
  );
});
server.listen(firstPort + copy, '127.0.0.1', () => console.log(`http://127.0.0.1:${firstPort + copy}`));
