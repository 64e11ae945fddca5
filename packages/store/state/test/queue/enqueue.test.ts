/** Transaction operations whose keys the state machine generates: appending journal entries and enqueuing jobs. */
import {
  type Command,
  type CommandResult,
  encodeCommand,
  NO_ORIGIN,
  op,
  type TxnOperation,
} from '@kvd/store-protocol';
import { encodeBatch } from '@kvd/log-core';
import { test } from 'tap';
import { createMemoryState } from '../../src/memory-state.js';
import type { KvState } from '../../src/kv-state.js';
import { apply, bytes, run, text } from '../helpers.js';

const MEMBER = { replicaId: 1, role: 'voter', incarnation: 'ab'.repeat(16), address: '127.0.0.1:1' } as const;
const QUEUE = 'kvd/queue/q/';
const digits = (number: number): string => String(number).padStart(16, '0');

async function stateAt(level: number): Promise<KvState> {
  const state = createMemoryState();
  const clusterId = 'cd'.repeat(16);
  const configuration = { clusterId, alpha: 1, replaces: 0, members: [MEMBER], acceptQuorum: 0, level };
  await apply(state, { type: 'configuration', configuration });
  return state;
}

function txn(...success: readonly TxnOperation[]): Command {
  return { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
}

/** The results of the operations, or the code of the error. */
function resultsOf(result: CommandResult | undefined): unknown {
  return result?.type === 'txn' ? result.results : result?.type === 'error' && result.code;
}

async function done(state: KvState, ...operations: readonly TxnOperation[]): Promise<unknown> {
  return resultsOf((await run(state, [txn(...operations)]))[0]);
}

const valueOf = (state: KvState, key: string): string | null => {
  const entry = state.get(bytes(key));
  return entry && text(entry.value);
};

test('a job is stored with its position in the queue', async (t) => {
  const state = await stateAt(5);
  const added = { type: 'enqueued', id: 'one', added: true };
  t.same(await done(state, op.enqueue('q', { to: 'ä' }, { id: 'one', keepMs: 0 })), [added]);
  t.equal(valueOf(state, `${QUEUE}job/one`), '{"data":{"to":"ä"},"attempts":3,"backoffMs":1000}');
  t.equal(valueOf(state, `${QUEUE}ready/${digits(1)}`), 'one');
  const { revision } = state;
  t.same(await done(state, op.enqueue('q', 2, { id: 'one', keepMs: 0 })), [{ ...added, added: false }]);
  t.equal(state.revision, revision, 'a second job with its id changes nothing');
  t.same(
    await done(
      state,
      op.enqueue('q', 2, { id: 'two', keepMs: 0 }),
      op.enqueue('q', 3, { id: 'two', keepMs: 0 }),
    ),
    [true, false].map((isNew) => ({ type: 'enqueued', id: 'two', added: isNew })),
  );
  t.equal(valueOf(state, `${QUEUE}ready/${digits(2)}`), 'two', 'numbers have no gap');
});

test("a delayed job's start time is computed from the wall clock in the log", async (t) => {
  const state = await stateAt(5);
  const command = txn(op.enqueue('q', null, { id: 'a', delayMs: 500, keepMs: 0 }));
  const ballot = { counter: 1, replicaId: 1 };
  const commands = [encodeCommand(command)];
  const wallMs = 1_700_000_000_000;
  await apply(state, { type: 'batch', bytes: encodeBatch({ ballot, clusterMs: 0, wallMs, commands }) });
  t.equal(valueOf(state, `${QUEUE}later/${digits(1_700_000_000_500)}-${digits(1)}`), 'a');
});

test('job ids are generated from the log position, and are not numeric from cluster version 6 on', async (t) => {
  for (const level of [5, 6]) {
    const state = await stateAt(level);
    const position = (state.appliedThrough + 1) * 2 ** 16;
    const made = await done(state, op.enqueue('q', 1), op.enqueue('q', 2), op.enqueue('other', 3));
    const first = level === 5 ? `${position}` : `auto-0-${position.toString(36)}`;
    const ids = [first, `${first}.2`, `${first}.3`];
    t.same(
      made,
      ids.map((id) => ({ type: 'enqueued', id, added: true })),
    );
    t.equal(valueOf(state, `${QUEUE}ready/${digits(2)}`), ids[1]);
    t.match(await done(state, op.enqueue('q', 4, { id: `${position}`, keepMs: 0 })), [
      { added: level === 6 },
    ]);
  }
});

test('a job may be deleted and enqueued again with the same id in one transaction', async (t) => {
  const state = await stateAt(5);
  await done(state, op.enqueue('q', 'first', { id: 'daily', keepMs: 0 }));
  const again = await done(
    state,
    op.delete(`${QUEUE}job/daily`),
    op.delete(`${QUEUE}ready/${digits(1)}`),
    op.enqueue('q', 'second', { id: 'daily', keepMs: 0 }),
    op.get(`${QUEUE}job/daily`),
  );
  t.match(again, [{ deleted: 1 }, { deleted: 1 }, { added: true }, { entry: { version: 2 } }]);
  t.match(valueOf(state, `${QUEUE}job/daily`), 'second');
  t.same(
    [1, 2].map((number) => valueOf(state, `${QUEUE}ready/${digits(number)}`)),
    [null, 'daily'],
  );
});

test('a branch cannot modify a key that the state machine generates in the same branch', async (t) => {
  const state = await stateAt(5);
  const entry = `kvd/journal/j/${digits(1)}`;
  const append = op.append('j', 'x');
  for (const other of [op.put(entry, 'y'), op.add(entry, 1), op.delete(entry)])
    t.equal(await done(state, append, other), 'KVD_BAD_REQUEST', other.type);
  t.equal(await done(state, op.put(entry, 'y'), append), 'KVD_BAD_REQUEST');
  t.equal(state.revision, 0, 'nothing was done');
  t.same(
    await done(state, append, append),
    [1, 2].map((index) => ({ type: 'appended', index })),
  );
});

test('these operations are rejected without effect at an older cluster version', async (t) => {
  const state = await stateAt(4);
  for (const operation of [op.append('j', 'x'), op.enqueue('q', 1)])
    t.equal(await done(state, op.put('a', '1'), operation), 'KVD_LEVEL_TOO_LOW');
  t.equal(state.revision, 0);
});

test('at an older cluster version, a delayed job is promoted only if a worker of the current release is registered', async (t) => {
  const late = { clusterMs: 0, wallMs: 2_000_000_000_000 };
  const [old, recent] = [await stateAt(5), await stateAt(6)];
  for (const state of [old, recent])
    await done(state, op.enqueue('q', null, { id: 'a', delayMs: 500, keepMs: 0 }));
  t.same(recent.dueQueueWork(late).queues, ['q']);
  t.same(old.dueQueueWork(late).queues, []);
  const [granted] = await run(old, [{ type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 10_000 }]);
  await done(
    old,
    op.put(`${QUEUE}worker/w`, '{"room":1}', { lease: granted?.type === 'lease' ? granted.lease : 0 }),
  );
  t.same(old.dueQueueWork(late).queues, ['q']);
});
