/** Looking up the last revision at or before a given time in the history of a state. */
import type { Value } from '@kvd/paxos';
import { encodeCommand, CLUSTER_VERSION, type RevisionAt, supports, versionOf } from '@kvd/store-protocol';
import { encodeBatch } from '@kvd/log-core';
import { type Test, test } from 'tap';
import { createMemoryState } from '../../src/memory-state.js';
import type { KvState } from '../../src/kv-state.js';
import { apply, call, flush, put } from '../helpers.js';

const BEGIN = Date.parse('2026-01-31T12:00:00Z');
const MINUTE = 60_000;
const HOUR = 60 * MINUTE;

/** A state that changes once a minute. After 10 hours, the wall clock is briefly one hour ahead. */
async function changed(changes: number, level: number): Promise<KvState> {
  const state = createMemoryState();
  const VOTER = {
    replicaId: 1,
    role: 'voter',
    incarnation: 'ab'.repeat(16),
    address: '127.0.0.1:1',
  } as const;
  const configuration = {
    clusterId: 'cd'.repeat(16),
    alpha: 1,
    replaces: 0,
    members: [VOTER],
    acceptQuorum: 0,
  };
  await apply(state, { type: 'configuration', configuration: { ...configuration, level } } as Value);
  for (let i = 1; i <= changes; i += 1) {
    const aheadMs = i >= 600 && i < 603 ? HOUR : 0;
    const commands = [encodeCommand(put('a', String(i)))];
    const clusterMs = 1_000 + i * MINUTE;
    const bytes = encodeBatch({
      ballot: { counter: 1, replicaId: 1 },
      clusterMs,
      wallMs: BEGIN + i * MINUTE + aheadMs,
      commands,
    });
    await apply(state, { type: 'batch', bytes });
    if (i === 900) await flush(state);
  }
  return state;
}

function finder(
  t: Test,
  state: KvState,
  changes: number,
): (atMs: number, nowMs?: number) => Promise<RevisionAt> {
  const now = { clusterMs: 1_000 + changes * MINUTE, wallMs: BEGIN + changes * MINUTE };
  const how = { type: 'revision-at', timeoutMs: 1_000, consistency: 'stale' } as const;
  return (atMs, nowMs = 0) => call((done) => state.revisionAt({ ...how, atMs, nowMs }, now, done));
}

test('the last revision at or before a time is found even if the clock was temporarily wrong', async (t) => {
  for (const level of [versionOf('time-index') - 1, CLUSTER_VERSION]) {
    const state = await changed(2_000, level);
    const find = finder(t, state, 2_000);
    for (const i of [1, 599, 600, 602, 603, 650, 900, 901, 1_999]) {
      const found = await find(BEGIN + (i + 0.5) * MINUTE);
      // Earlier releases recorded only the wall clock.
      if (!supports(level, 'time-index') && i >= 599 && i < 603) continue;
      t.equal(found.revision, i, `level ${level}`);
      t.ok(Math.abs(found.madeMs - BEGIN - i * MINUTE) < 10, `made ${found.madeMs}`);
    }
    t.equal((await find(BEGIN)).revision, 0, 'nothing had been stored');
    await t.rejects(find(BEGIN + 2_002 * MINUTE), { code: 'KVD_BAD_REQUEST', message: /is in the future/ });
    await apply(state, batchOf(encodeCommand({ type: 'compact', revision: 700 })));
    await t.rejects(find(BEGIN + 650 * MINUTE), {
      code: 'KVD_COMPACTED',
      message: /it begins with revision 700, made 2026-01-31T23:40:00.000Z/,
    });
    t.equal((await find(BEGIN + 700.5 * MINUTE)).revision, 700, 'the compact revision is still readable');
  }
});

const batchOf = (command: Uint8Array): Value => ({
  type: 'batch',
  bytes: encodeBatch({
    ballot: { counter: 1, replicaId: 1 },
    clusterMs: 2_001 * MINUTE,
    wallMs: BEGIN + 2_001 * MINUTE,
    commands: [command],
  }),
});
