/** The budget that large responses share, and their encoding in pieces. */
import { EventEmitter } from 'node:events';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Entry } from '@kvd/store-protocol';
import { test } from 'tap';
import { TxnResponse } from '../src/codec/kv-messages.js';
import { jsonPieces, toJson } from '../src/codec/message-json.js';
import { ResponseMemory } from '../src/kv/response-memory.js';

const entry = { key: Buffer.from('k'), value: Buffer.alloc(1_000_000) } as Partial<Entry> as Entry;
const megabytes = (count: number): Entry[] => Array.from({ length: count }, () => entry);

function newCall(timeoutMs = 60_000) {
  const events = new EventEmitter();
  const memory = new ResponseMemory({
    timeoutMs,
    isDisconnected: () => false,
    onDisconnect: (callback) => {
      events.once('close', callback);
      return () => undefined;
    },
    isWritable: () => true,
    whenWritable: (callback) => callback(),
  });
  const close = (): void => {
    memory.onResponseBuilt();
    events.emit('close');
  };
  return { memory, close, disconnect: () => events.emit('close') };
}

test('large responses wait for those that are being built or sent, and small ones do not', async (t) => {
  const [first, second, third] = [newCall(), newCall(), newCall()];
  await first.memory.add(megabytes(100));
  await second.memory.add(megabytes(100));
  let isGranted = false;
  const granted = third.memory.add(megabytes(3)).then(() => (isGranted = true));
  await newCall().memory.add(megabytes(2));
  await t.rejects(newCall(1).memory.add(megabytes(3)), { message: /too many requests/ });
  const leaving = newCall();
  const canceled = t.rejects(leaving.memory.add(megabytes(3)), { message: /canceled/ });
  leaving.disconnect();
  await canceled;
  for (const { memory } of [first, second]) memory.onResponseBuilt();
  await nextTurn();
  t.notOk(isGranted, 'unsent responses count');
  first.disconnect();
  await granted;
  second.disconnect();
  third.close();
});

test('failed attempts and discarded reads return their memory', async (t) => {
  for (let round = 0; round < 3; round += 1) {
    const { memory } = newCall(1);
    await t.rejects(
      memory.attempt(() => memory.add(megabytes(100)).then(() => memory.add(megabytes(100)))),
      { message: /128 MiB/ },
    );
    await memory.discarding(() => memory.add(megabytes(100)));
    t.notOk(memory.isLarge);
  }
});

test('the pieces of a response are its JSON', async (t) => {
  const kvs = [
    { key: Buffer.from('a'), version: 1 },
    { key: Buffer.from('b'), value: Buffer.from('"'), lease: 0 },
  ];
  const responses = [
    { response_range: { header: {}, kvs, more: false } },
    { response_txn: { responses: [] } },
  ];
  const message = { header: { revision: 7 }, succeeded: true, responses };
  t.equal([...jsonPieces(TxnResponse, message)].join(''), JSON.stringify(toJson(TxnResponse, message)));
});
