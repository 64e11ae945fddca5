/** Recovery from a log with commands that fail to apply: it finds every failing command and loses nothing else. */
import type { SlotEntry, Value } from '@kvd/paxos';
import { type Command, encodeCommand, CLUSTER_VERSION, NO_ORIGIN } from '@kvd/store-protocol';
import { ApplyError } from '@kvd/log-core';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { openDirectory } from '@kvd/data-directory';
import {
  CommandDispatcher,
  createMemoryState,
  KvCommands,
  type KvState,
  QueueTimerCommands,
  SlotApplier,
  type StateModel,
  WriteBack,
} from '@kvd/state';
import { StoreError } from '@kvd/storage';
import { wrap } from '../../../../verify/sim/src/bugs/patch.js';
import { openRecovery, type Recovery } from '../../src/recover/recovery.js';
import type { SkipRequest } from '../../src/recover/skipped-commands.js';
import {
  kvStateOf,
  apply,
  batch,
  call,
  delRange,
  flush,
  kept,
  keyed,
  put,
  run,
  scanAll,
  scratch,
  text,
} from '../../../state/test/helpers.js';

const CLUSTER = 'c'.repeat(32);
const MEMBER = { replicaId: 1, address: '127.0.0.1:1', role: 'voter' } as const;
const SESSION = 2 * 65_536;
const numbered = (sequence: number) => ({ session: SESSION, sequence, lowestUnanswered: 1 });

/** Until the test ends, `check` runs after each call of this method of the state machine, and may throw. */
function plant<T extends { readonly model: StateModel }>(
  t: Test,
  { prototype }: { readonly prototype: T },
  method: keyof T,
  check: (model: StateModel, argument: unknown) => void,
): void {
  const restore = wrap(prototype, method, (original, { model }) => {
    const checked = (...args: unknown[]): unknown => {
      const result = (original as typeof checked)(...args);
      check(model, args[0]);
      return result;
    };
    return checked as typeof original;
  });
  t.teardown(restore);
}

function plantInPut(t: Test, error: Error = new RangeError('planted')): void {
  plant(t, KvCommands, 'put', (_, command) => {
    const { key } = command as { readonly key: Uint8Array };
    if (text(key).startsWith('poison')) throw error;
  });
}

/**
 * The directory of a single-member cluster. The values are chosen from slot 2 on, and its state has applied slot 1 and
 * `applied` further slots.
 */
async function directoryWith(t: Test, values: readonly Value[], applied = 0): Promise<string> {
  const path = join(scratch(t), 'old');
  const directory = await openDirectory(path, { replicaId: 1, initialCluster: '1=127.0.0.1:1' });
  const { incarnation } = directory.identity;
  const members = [{ ...MEMBER, incarnation }];
  const configuration = {
    clusterId: CLUSTER,
    alpha: 16,
    replaces: 0,
    members,
    acceptQuorum: 0,
    level: CLUSTER_VERSION,
  };
  const ballot = { counter: 1, replicaId: 1, incarnation };
  const entries: SlotEntry[] = [{ type: 'configuration', configuration } as const, ...values].map(
    (value, index) => ({ slot: index + 1, ballot, value, chosen: false }),
  );
  const configurations = [{ slot: 1, configuration }];
  await call((done) =>
    directory.log.write({ entries, promised: ballot, chosenThrough: entries.length, configurations }, done),
  );
  for (const { value } of entries.slice(0, 1 + applied)) await apply(kvStateOf(directory.state), value);
  await flush(kvStateOf(directory.state));
  directory.setClusterId(CLUSTER);
  await directory.close();
  return path;
}

async function recover(t: Test, directory: string, ...skip: SkipRequest[]): Promise<Recovery> {
  const recovery = await openRecovery([directory], { scratch: scratch(t), skip });
  t.teardown(() => recovery.close());
  return recovery;
}

async function newState(t: Test, recovery: Recovery, ...deleted: string[]): Promise<KvState> {
  const directory = join(scratch(t), 'new');
  const deleteKeys = deleted.map((key) => Buffer.from(key));
  await recovery.bootstrap({ directory, members: [MEMBER], revisionStep: 1000, deleteKeys });
  const opened = await openDirectory(join(directory, 'replica-1'), { replicaId: 1, initialCluster: null });
  t.teardown(() => opened.close());
  return kept(opened.state);
}

const keysOf = async (state: KvState): Promise<string[]> =>
  (await scanAll(state)).map(({ key }) => text(key));
const namesOf = ({ plan }: Recovery): string[] => plan.skipped.map(({ slot, part }) => `${slot}:${part}`);

test('every failing command is found; its neighbors, later slots and the session survive', async (t) => {
  plantInPut(t);
  const inSession = put('poison-1', 'x', numbered(2));
  const underKey = keyed('order-7', put('poison-2', 'x'));
  const directory = await directoryWith(t, [
    batch([{ type: 'open-session' }]),
    batch([
      put('a', '1', numbered(1)),
      inSession,
      put('b', '1', numbered(3)),
      underKey,
      { type: 'open-session' },
    ]),
    batch([inSession, put('c', '1', numbered(4)), underKey]),
    batch([put('poison-3', 'x'), put('d', '1')]),
  ]);
  const found = await recover(t, directory);
  t.same(namesOf(found), ['3:1', '3:3', '5:0'], 'the retries in slot 4 are fenced, and need no skip');
  t.match(found.plan, { nothingLost: false, safeThroughRevision: 0 });
  await t.rejects(newState(t, found), { kind: 'apply-failed', message: /^3:1/ });
  const named = [
    { slot: 3, part: 1 },
    { slot: 3, part: 3 },
  ];
  await t.rejects(newState(t, await recover(t, directory, ...named)), {
    kind: 'apply-failed',
    message: /^5:0/,
  });

  const recovery = await recover(t, directory, ...named, { slot: 5, part: 0 });
  t.same(recovery.plan.recovered, found.plan.recovered, 'the search leaves no trace in the state');
  const state = await newState(t, recovery);
  t.same(await keysOf(state), ['a', 'b', 'c', 'd']);
  const skipped = { type: 'error', code: 'KVD_FENCED', message: /skipped by kvctl recover/ };
  const laterSession = { type: 'keep-alive', session: 3 * 65_536 + 4 } as const;
  t.match(
    await run(state, [
      inSession,
      underKey,
      put('b', '1', numbered(3)),
      put('e', '1', numbered(5)),
      laterSession,
    ]),
    [skipped, skipped, { type: 'put', revision: 2 }, { type: 'put', revision: 1005 }, { type: 'done' }],
  );
});

test('with authentication enabled, the idempotency key is fenced for the token that sent the command', async (t) => {
  plantInPut(t);
  const token = 'ab'.repeat(16);
  const asked = (command: Command): Command => ({ type: 'asked', token, command: encodeCommand(command) });
  const poison = asked(keyed('order-7', put('poison', 'x')));
  const enable = { type: 'auth-enable', origin: NO_ORIGIN, name: 'root', token } as const;
  const recovery = await recover(t, await directoryWith(t, [batch([enable]), batch([poison])]), 'failing');
  t.match(recovery.plan.skipped, [{ command: { token: 'root', idempotencyKey: 'order-7' } }]);
  t.match(await run(await newState(t, recovery), [poison]), [{ code: 'KVD_FENCED' }]);
});

test('a failure at the end of a batch is traced to the command that causes it', async (t) => {
  plant(t, SlotApplier, 'updateRunningHash', (model) => {
    if (model.keySpace.lookup('poison') !== null) throw new Error('planted');
  });
  const directory = await directoryWith(t, [
    batch(['a', 'b', 'c', 'poison', 'd'].map((key) => put(key, '1'))),
  ]);
  const recovery = await recover(t, directory, 'failing');
  t.match(recovery.plan.skipped, [
    { slot: 2, part: 3, command: { key: 'poison' }, failure: { index: null } },
  ]);
  t.same(await keysOf(await newState(t, recovery)), ['a', 'b', 'c', 'd']);
});

test('a failure while the ranges of a batch are read is a bug, and is traced to its command', async (t) => {
  const directory = await directoryWith(t, [batch([put('a', '1'), delRange('a', 'b'), put('c', '1')])]);
  t.teardown(
    wrap(WriteBack.prototype, 'layers', () => () => {
      throw new TypeError('planted');
    }),
  );
  t.match((await recover(t, directory)).plan.skipped, [
    { slot: 2, part: 1, failure: { index: null, error: 'TypeError' } },
  ]);
});

test('a failure in advancing the clock loses no command', async (t) => {
  plant(t, SlotApplier, 'advanceClock', (_, clusterMs) => {
    if (clusterMs === 666) throw new Error('planted');
  });
  const directory = await directoryWith(t, [
    batch([put('a', '1'), put('b', '1')], 666),
    batch([put('c', '1')], 700),
  ]);
  t.same(namesOf(await recover(t, directory)), ['2:clock']);
  const state = await newState(t, await recover(t, directory, { slot: 2, part: 'clock' }));
  t.same(await keysOf(state), ['a', 'b', 'c']);
  t.equal(state.clusterMs, 700);
});

test('a slot that fails no matter what is skipped is reported as such', async (t) => {
  const directory = await directoryWith(t, [batch([put('a', '1')])]);
  plant(t, SlotApplier, 'updateRunningHash', () => {
    throw new Error('planted');
  });
  await t.rejects(recover(t, directory, 'failing'), {
    kind: 'apply-failed',
    message: /slot 2.*no --skip avoids that/,
  });
});

test('a failing queue timer command reports its schedule key, and deleting that key removes the cause', async (t) => {
  const schedule = 'kvd/queue/team/schedule/nightly';
  plant(t, QueueTimerCommands, 'run', (model) => {
    if (model.keySpace.lookup(schedule) !== null) throw new RangeError('planted');
  });
  const tend: Command = {
    type: 'tend-queues',
    queues: [],
    times: [{ queue: 'team', id: 'nightly', atMs: 0, nextMs: 60_000 }],
  };
  const directory = await directoryWith(t, [
    batch([put(schedule, '{"everyMs":60000}'), put('a', '1')]),
    batch([tend]),
  ]);
  const recovery = await recover(t, directory, 'failing');
  t.match(recovery.plan.skipped, [{ command: { type: 'tend-queues', keys: [{ key: schedule }] } }]);
  await t.rejects(newState(t, recovery, 'a', 'missing'), { kind: 'bad-key', message: /no key "missing"/ });
  await t.rejects(newState(t, recovery), {
    kind: 'apply-failed',
    message: /would stop again.*schedule\/nightly/,
  });
  const state = await newState(t, recovery, schedule);
  t.same(await keysOf(state), ['a']);
  t.same(await run(state, [tend]), [{ type: 'done' }]);
});

test('a lease whose expiry would stop the new cluster is reported with its key, and the dry run leaves no trace', async (t) => {
  const hasPoison = new WeakSet<StateModel>();
  plant(t, SlotApplier, 'advanceClock', (model) => {
    if (model.keySpace.lookup('poison') === null) hasPoison.delete(model);
    else hasPoison.add(model);
  });
  plant(t, CommandDispatcher, 'runPlain', (model, command) => {
    if ((command as Command).type === 'expire-leases' && hasPoison.has(model))
      throw new RangeError('planted');
  });
  const lease = 2 * 65_536;
  const leased = (key: string) =>
    ({ type: 'put', key: Buffer.from(key), value: Buffer.from('1'), lease }) as const;
  const directory = await directoryWith(t, [
    batch([{ type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 5_000 }]),
    batch([
      { type: 'txn', origin: NO_ORIGIN, compares: [], success: [leased('poison'), leased('a')], failure: [] },
    ]),
    batch([{ type: 'expire-leases', leases: [lease] }], 60_000),
  ]);
  const recovery = await recover(t, directory, 'failing');
  await t.rejects(newState(t, recovery), { kind: 'apply-failed', message: /would stop again.*"poison"/ });
  t.same(await keysOf(await newState(t, recovery, 'poison')), ['a']);
});

test('a skip that matches no command is rejected, and a state that has already applied the command keeps it', async (t) => {
  const directory = await directoryWith(t, [batch([put('poison', '1')]), batch([put('a', '1')])], 1);
  plantInPut(t);
  await t.rejects(recover(t, directory, { slot: 2, part: 0 }), {
    kind: 'bad-skip',
    message: /has applied it already/,
  });
  await t.rejects(recover(t, directory, { slot: 3, part: 1 }), {
    kind: 'bad-skip',
    message: /only the commands 0 to 0/,
  });
  await t.rejects(recover(t, directory, { slot: 4, part: 0 }), {
    kind: 'bad-skip',
    message: /only through slot 3/,
  });
  const recovery = await recover(t, directory, 'failing');
  t.ok(recovery.plan.nothingLost);
  t.same(await keysOf(await newState(t, recovery)), ['a', 'poison']);
});

test('a disk failure during apply is not an apply failure, and is never skipped', async (t) => {
  const directory = await directoryWith(t, [batch([put('poison', '1')])]);
  plantInPut(t, new StoreError('io', 'the disk failed'));
  await t.rejects(recover(t, directory, 'failing'), { name: 'StoreError', kind: 'io' });
});

test('a failure report contains neither values nor token ids, and nothing is flushed after the failure', async (t) => {
  const token = 'ab'.repeat(16);
  plant(t, CommandDispatcher, 'runPlain', () => void JSON.parse('{"password": hunter2}'));
  for (const command of [
    put('a', 'hunter2'),
    { type: 'token-rotate', origin: NO_ORIGIN, name: 'ann', token } as const,
  ]) {
    const state = createMemoryState();
    const members = [{ ...MEMBER, incarnation: token }];
    await apply(state, {
      type: 'configuration',
      configuration: {
        clusterId: CLUSTER,
        alpha: 1,
        replaces: 0,
        members,
        acceptQuorum: 0,
        level: CLUSTER_VERSION,
      },
    });
    const error: unknown = await run(state, [command]).catch((thrown: unknown) => thrown);
    t.ok(error instanceof ApplyError);
    t.match(error, { failure: { slot: 2, index: 0, type: command.type, error: 'SyntaxError' } });
    t.notMatch(JSON.stringify(error), /hunter2|abab/);
    await t.rejects(flush(state));
  }
});
