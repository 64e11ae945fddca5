/** Tests that deeply nested, very wide or malformed requests are rejected quickly, with the reason. */
import t from 'tap';
import { TxnRequest } from '../src/codec/kv-messages.js';
import { fromJson } from '../src/codec/message-json.js';
import { txn } from '../src/kv/txn.js';
import type { Caller } from '../src/ports.js';
import { messagesIn } from '../src/server/json-messages.js';

const times = <T>(count: number, make: (i: number) => T): T[] =>
  Array.from({ length: count }, (_, i) => make(i));

function nested(depth: number): object {
  let request: object = {};
  for (let i = 0; i < depth; i += 1) request = { success: [{ request_txn: request }] };
  return request;
}

t.test('transactions can nest as deeply as in etcd, but not much deeper', async (t) => {
  const encode = (depth: number): Buffer => Buffer.from(TxnRequest.encode(nested(depth)));
  t.doesNotThrow(() => fromJson(TxnRequest, nested(128)));
  t.doesNotThrow(() => TxnRequest.decode(encode(128)));
  t.throws(() => fromJson(TxnRequest, nested(50_000)), /nested more than 300 levels/);
  t.throws(() => TxnRequest.decode(encode(200)), /nested more than 300 levels/);
});

t.test('a transaction with very many operations in nested branches is refused', async (t) => {
  const leaf = (i: number, j: number) => ({
    success: times(40, (k) => ({
      [k % 2 ? 'request_put' : 'request_delete_range']: { key: btoa(`${i}.${j}.${k}`) },
    })),
  });
  const success = times(40, (i) => ({
    request_txn: { success: times(40, (j) => ({ request_txn: leaf(i, j) })) },
  }));
  const request = fromJson(TxnRequest, { success }) as unknown as Parameters<typeof txn>[1];
  await t.rejects(txn({} as Caller, request), /too many operations/);
});

t.test('JSON with long numbers is parsed in linear time', async (t) => {
  const before = process.cpuUsage();
  t.throws(() => messagesIn(`[1234567890123456,"${'\\"'.repeat(200_000)}`), /not JSON/);
  t.same(messagesIn(`[${'9'.repeat(1_000_000)},9223372036854775807]`), [[Infinity, 2n ** 63n - 1n]]);
  t.ok(process.cpuUsage(before).user < 3e6, 'it took minutes when it was quadratic');
});

t.test('a long number is exact, in JSON of any depth that etcd takes', async (t) => {
  const deep = `${'['.repeat(9_999)}${']'.repeat(9_999)}`;
  t.throws(() => messagesIn(`{"unknown":[${deep}]}`), { message: /more than 10000 levels/ });
  const [message] = messagesIn(`{"ID":9223372036854775807,"unknown":${deep}}`);
  t.equal((message as { readonly ID: unknown }).ID, 2n ** 63n - 1n);
});
