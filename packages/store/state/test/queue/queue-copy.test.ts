/** Rule K3: wherever the transactions of a copy end, the state machine leaves the copied queues as they were. */
import {
  attemptEnd,
  type CopiedKey,
  NO_ORIGIN,
  op,
  QueueCopy,
  type TxnOperation,
  waitKey,
} from '@kvd/store-protocol';
import * as fc from 'fast-check';
import { test } from 'tap';
import type { KvState } from '../../src/kv-state.js';
import { erasableState } from '../erasure/erasure-fixture.js';
import { one } from '../fresh-store.js';
import { bytes, scanAll, text } from '../helpers.js';

const QUEUES = ['a', 'b'];
const action = fc.record({
  type: fc.constantFrom(
    'add',
    'call',
    'call',
    'wait',
    'signal',
    'withdraw',
    'resume',
    'done',
    'done',
    'failed',
  ),
  queue: fc.constantFrom(...QUEUES),
  group: fc.constantFrom({}, { group: 'g' }, { group: 'h' }),
  choice: fc.nat(9),
});
type Action = typeof action extends fc.Arbitrary<infer T> ? T : never;

const commit = (state: KvState, ...success: TxnOperation[]) =>
  one(state, { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] });
const contentOf = async (state: KvState): Promise<Map<string, string>> =>
  new Map((await scanAll(state, {})).map(({ key, value }) => [text(key), text(value)]));

/** Runs the actions as producers and workers would. The workers then leave. */
async function perform(state: KvState, actions: readonly Action[]): Promise<void> {
  const granted = await one(state, { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1_000_000 });
  const lease = granted?.type === 'lease' ? granted.lease : 0;
  await commit(
    state,
    ...QUEUES.map((queue) => op.put(`kvd/queue/${queue}/worker/w`, '{"room":2}', { lease })),
  );
  for (const { type, queue, group, choice } of actions) {
    const name = `${choice}/${state.revision}`;
    const enqueue = op.enqueue(queue, 1, { id: name, ...group });
    const running = [...(await contentOf(state)).keys()].flatMap((key) => {
      const [, jobQueue, id = ''] = /^kvd\/queue\/(.)\/running\/(.+)/.exec(key) ?? [];
      return jobQueue === undefined ? [] : { queue: jobQueue, id, claim: 0 };
    });
    const job = running[choice % running.length];
    if (job === undefined || type === 'add') {
      await commit(state, enqueue);
      continue;
    }
    const move = { type: 'move-job', ...job, delayMs: 0, keepMs: 0, value: bytes('"x"') } as const;
    const suspend = { ...move, to: 'suspended', value: bytes('') } as const;
    // The parent of a child that has failed keeps its link if it has a call record.
    const record = op.put(
      `kvd/queue/${job.queue}/${waitKey(job.id, 'kvd:calls/children')}`,
      '{"withdrawn":{"sinceMs":0}}',
    );
    if (type === 'call')
      await commit(state, ...(choice < 7 ? [record] : []), op.call({ ...job, name }, enqueue), suspend);
    else if (type === 'wait') await commit(state, op.wait({ ...job, name }, { signal: 's' }), suspend);
    else if (type === 'signal') await commit(state, op.signal(job.queue, job.id, 's', 1));
    else if (type === 'withdraw') {
      const wait = { ...job, name };
      await commit(
        state,
        op.signal(job.queue, job.id, 's', 1),
        op.wait(wait, { signal: 's', timeoutMs: 1e9 }),
      );
      await commit(state, { type: 'withdraw-wait', wait, signal: 's', reopens: false });
    } else if (type === 'resume') {
      // The pause keeps the key `resume/ID` in place.
      const cached = { seenSequence: 2 ** 50, recheckMs: 0 };
      await commit(
        state,
        attemptEnd.suspend({ ...job, required: false, byWorker: true }, cached),
        op.put(`kvd/queue/${job.queue}/paused`, ''),
      );
      await commit(state, op.requestCancel(job.queue, job.id));
    } else await commit(state, { ...move, to: type });
  }
  await one(state, { type: 'lease-revoke', origin: NO_ORIGIN, lease });
}

async function copyInto(state: KvState, wanted: ReadonlyMap<string, string>): Promise<void> {
  const present = await contentOf(state);
  const copy = new QueueCopy<TxnOperation>();
  for (const key of [...new Set([...wanted.keys(), ...present.keys()])].sort()) {
    const value = wanted.get(key);
    if (value === present.get(key)) continue;
    const operation = value === undefined ? op.delete(key) : op.put(key, value);
    const change: CopiedKey = {
      type: value === undefined ? 'delete' : 'put',
      key: bytes(key),
      value: bytes(value ?? present.get(key) ?? ''),
    };
    if (!copy.defer(change, operation)) await commit(state, operation);
  }
  for (const unit of copy.units()) await commit(state, ...unit);
}

test('queues are copied intact, into an empty cluster and over their later state', async (t) => {
  const actions = fc.array(action, { minLength: 10, maxLength: 30 });
  const kinds = new Set<string | undefined>();
  for (const [before, after] of await fc.sample(fc.tuple(actions, actions), { seed: 1, numRuns: 30 })) {
    const { state } = await erasableState();
    await perform(state, before);
    const wanted = await contentOf(state);
    for (const key of wanted.keys()) kinds.add(key.split('/')[3]);
    await perform(state, after);
    for (const target of [(await erasableState()).state, state]) {
      await copyInto(target, wanted);
      if (!t.same(Object.fromEntries(await contentOf(target)), Object.fromEntries(wanted))) return;
    }
  }
  for (const kind of ['group', 'parent', 'wait', 'signal', 'suspended', 'resume', 'done', 'failed'])
    t.ok(kinds.has(kind), kind);
});

/** The transactions in which a copy writes these keys of the queue `q`. */
function unitsOf(entries: Readonly<Record<string, string>>): string[][] {
  const copy = new QueueCopy<string>();
  for (const [key, value] of Object.entries(entries))
    copy.defer({ type: 'put', key: bytes(`kvd/queue/q/${key}`), value: bytes(value) }, key);
  return copy.units();
}

test('a suspension that ends by itself is copied after the waits of its job', async (t) => {
  const wait = { 'wait/p/w': '{"sinceMs":1,"signal":"s"}' };
  t.same(unitsOf({ 'suspended/p': '{"place":1}', ...wait }), [['suspended/p'], ['wait/p/w']]);
  t.same(unitsOf({ 'suspended/p': '{"place":1,"untilMs":2}', ...wait }), [['wait/p/w'], ['suspended/p']]);
});

test('a withdrawn wait is copied together with the signals, which its pending form could take', async (t) => {
  const signal = 'signal/p/s/0000000000000001';
  const withdrawn = '{"withdrawn":{"sinceMs":1,"untilMs":2}}';
  t.same(unitsOf({ 'wait/p/w': withdrawn, [signal]: '{"sentMs":1,"data":1}' }), [['wait/p/w', signal]]);
});
