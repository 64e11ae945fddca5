/**
 * Tests guarded commands: their preconditions are checked at their position in the log, and a retry gets the first
 * result.
 */
import {
  type Command,
  decodeCommand,
  encodeCommand,
  type GuardableCommand,
  type GuardedCommand,
  NO_ORIGIN,
  versionOf,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { createMemoryState } from '../../src/memory-state.js';
import type { KvState } from '../../src/kv-state.js';
import { one } from '../fresh-store.js';
import { apply, bytes, put, run } from '../helpers.js';

function guarded(command: GuardableCommand, fields: Partial<GuardedCommand> = {}): Command {
  return { type: 'guarded', origin: NO_ORIGIN, historyFrom: 0, authRevision: 0, command, ...fields };
}

async function stateAt(level: number): Promise<KvState> {
  const state = createMemoryState();
  const members = [
    { replicaId: 1, role: 'voter', incarnation: 'ab'.repeat(16), address: '127.0.0.1:1' },
  ] as const;
  const configuration = {
    clusterId: 'cd'.repeat(16),
    alpha: 1,
    replaces: 0,
    members,
    acceptQuorum: 0,
    level,
  };
  await apply(state, { type: 'configuration', configuration });
  await run(state, [put('a', '1'), put('b', '1'), put('a', '2')]);
  return state;
}

test('only the first compaction at a revision succeeds, and its retry does, too', async (t) => {
  const state = await stateAt(versionOf('guards'));
  const { session } = (await one(state, { type: 'open-session' })) as { readonly session: number };
  const compact = (sequence: number): Command =>
    guarded(
      { type: 'compact', revision: 2 },
      { historyFrom: 2, origin: { session, sequence, lowestUnanswered: 1 } },
    );
  t.match(await run(state, [compact(1), compact(2), put('c', '1'), compact(1)]), [
    { type: 'applied', revision: 3 },
    { code: 'KVD_COMPACTED' },
    { revision: 4 },
    { type: 'applied', revision: 3 },
  ]);
  t.equal(state.compactRevision, 2);
});

test('a guarded transaction is rejected if a compaction precedes it, even in the same batch', async (t) => {
  const state = await stateAt(versionOf('guards'));
  const success = [{ type: 'delete-range', from: bytes('a'), to: bytes('z') }] as const;
  const txn: Command = { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
  const commands = [guarded(txn, { historyFrom: 2 }), guarded(txn, { historyFrom: 3 })];
  t.match(await run(state, [{ type: 'compact', revision: 2 }, ...commands]), [
    { type: 'done' },
    { code: 'KVD_COMPACTED' },
    { type: 'txn', revision: 4, results: [{ deleted: 2 }] },
  ]);
});

test('a guarded role change is rejected if another role change precedes it', async (t) => {
  const state = await stateAt(versionOf('guards'));
  const create = (role: string, authRevision: number): Command =>
    guarded({ type: 'role-create', origin: NO_ORIGIN, role }, { authRevision });
  t.match(await run(state, [create('a', 1), create('b', 1), create('b', 2)]), [
    { type: 'applied', revision: 3 },
    { code: 'KVD_CONDITION_FALSE' },
    { type: 'applied', revision: 3 },
  ]);
});

test('a guarded command is rejected until all members support it', async (t) => {
  const state = await stateAt(versionOf('guards') - 1);
  t.match(await one(state, guarded({ type: 'compact', revision: 2 })), { code: 'KVD_LEVEL_TOO_LOW' });
  t.equal(state.compactRevision, 0);
});

test('guards cannot be nested', async (t) => {
  const compact = { type: 'compact', revision: 2 } as const;
  const once = encodeCommand(guarded(compact));
  const head = once.subarray(0, once.length - encodeCommand(compact).length);
  t.throws(() => decodeCommand(Buffer.concat([head, once])), {
    code: 'KVD_BAD_REQUEST',
    message: /cannot be guarded/,
  });
});
