/** Walks all write routes of the OpenAPI document: each honors Idempotency-Key, and none fails internally on a bad body. */
import { tokenIdOf } from '@kvd/store-protocol';
import t from 'tap';
import { cluster, DAY_MS, follower, kv } from '../jobs/workflows/support/workflow-cluster.js';
import { until } from '../support/kvd-process.js';
import { type Call, OpenApiClient, type OpenApiDocument, type Operation } from './support/openapi-client.js';

const served = await fetch(`http://${follower}/v1/openapi.json`);
const api = new OpenApiClient((await served.json()) as OpenApiDocument);
api.headers = { 'Kvd-Timeout-Ms': '60000' };
api.address = follower;
const leader = cluster.address(await cluster.leader());
const writes = api.operations.filter(({ method }) => method !== 'GET');

/** Renewals, queries, and the settings of one process. */
const REPEATABLE = [
  'keepLeaseAlive',
  'keepJobAlive',
  'resolveOutcome',
  'restoreKeysJson',
  'acknowledgeLog',
  'setChaos',
  'startElection',
  'runLocalAction',
  'setLocalFaults',
];

interface Scenario extends Call {
  /** Runs before the repetition, and gives it something to destroy. */
  readonly meanwhile?: () => Promise<unknown>;
}
type Params = NonNullable<Call['params']>;

/** Returns the status and the body. */
async function send(operationId: string, { params, body }: Call, key?: string): Promise<string> {
  const operation = api.operations.find((each) => each.operationId === operationId) as Operation;
  const reply = await api.send(operation, {
    body,
    params: { ...params, ...(key && { 'Idempotency-Key': key }) },
  });
  return `${reply.status} ${reply.body.toString()}`;
}

async function added(queue: string, id = 'a', delayMs = 0): Promise<Params> {
  await kv.queue(queue).add(null, { id, delayMs, attempts: 1 });
  return { queue, id };
}

async function take(queue: string): Promise<Params> {
  const { id, claim } = await api.call<{ id: string; claim: string }>('takeJob', {
    params: { queue, wait_ms: 60_000, ttl_ms: 600_000 },
  });
  return { queue, id, claim };
}

async function running(queue: string, more: Params = {}): Promise<Params> {
  await added(queue);
  return { ...(await take(queue)), ...more };
}

const failNext = async (queue: string): Promise<unknown> => send('failJob', { params: await take(queue) });
const sleep = (params: Params): Promise<unknown> =>
  send('addJobWait', { params: { ...params, name: 'nap', timeout_ms: DAY_MS } });
const schedule = (queue: string): Promise<void> =>
  kv.queue(queue).schedule('a', { cron: '0 0 29 2 *' }, 'other');

/** Each prepares a request. Its argument is a fresh name for keys and queues. */
const SCENARIOS: Record<string, (name: string) => Promise<Scenario> | Scenario> = {
  putKey: (key) => ({ params: { key } }),
  deleteKey: (key) => ({ params: { key }, meanwhile: () => kv.put(key, '') }),
  deletePrefix: (prefix) => ({ params: { prefix }, meanwhile: () => kv.put(prefix, '') }),
  runTransaction: (key) => ({ body: { if: [{ key, version: 9 }], else: [{ add: { key, delta: 1 } }] } }),
  restoreKeys: async (key) => {
    const { revision } = await kv.put(key, 'old');
    return { body: { key, revision, ifUnchangedSince: (await kv.put(key, 'new')).revision } };
  },
  compactHistory: () => ({ body: { revision: 1 } }),
  erase: (key) => ({ body: { key }, meanwhile: () => kv.put(key, '') }),
  grantLease: () => ({ body: { ttlMs: 600_000 } }),
  revokeLease: async () => {
    const { lease } = await api.call<{ lease: string }>('grantLease', { body: { ttlMs: 600_000 } });
    return { params: { lease } };
  },
  appendToJournal: (journal) => ({ params: { journal } }),
  addJob: (queue) => ({ params: { queue } }),
  removeJob: async (queue) => ({ params: await added(queue), meanwhile: () => added(queue) }),
  retryJob: async (queue) => {
    const params = await added(queue);
    await failNext(queue);
    return { params, meanwhile: () => failNext(queue) };
  },
  retryFailedJobs: async (queue) => {
    await added(queue);
    await failNext(queue);
    return { params: { queue }, meanwhile: () => failNext(queue) };
  },
  clearQueue: async (queue) => {
    await added(queue);
    return { params: { queue }, meanwhile: () => added(queue) };
  },
  pauseQueue: (queue) => ({ params: { queue }, meanwhile: () => kv.queue(queue).resume() }),
  resumeQueue: (queue) => ({ params: { queue }, meanwhile: () => kv.queue(queue).pause() }),
  setQueueRateLimit: (queue) => ({ params: { queue, jobs: 1, per_ms: 1 } }),
  setQueueConcurrency: (queue) => ({ params: { queue, total: 1 } }),
  takeJob: async (queue) => {
    await added(queue);
    return { params: { queue, ttl_ms: 600_000 }, meanwhile: () => added(queue, 'b') };
  },
  finishJob: async (queue) => ({ params: await running(queue), body: 1 }),
  failJob: async (queue) => ({ params: await running(queue) }),
  releaseJob: async (queue) => ({ params: await running(queue) }),
  setJobProgress: async (queue) => {
    const params = await running(queue);
    return { params, body: 1, meanwhile: () => send('setJobProgress', { params, body: 2 }) };
  },
  storeJobStep: async (queue) => ({
    params: await running(queue, { name: 's' }),
    meanwhile: () => kv.queue(queue).cancel('a'),
  }),
  transactJobStep: async (key) => ({
    params: await running(key, { name: 's' }),
    body: [{ add: { key, delta: 1 } }],
  }),
  addJobWait: async (queue) => {
    const params = await running(queue, { name: 'go' });
    await kv.queue(queue).signal('a', 'go');
    return { params: { ...params, signal: 'go' }, meanwhile: () => send('withdrawJobWait', { params }) };
  },
  callChildJob: async (queue) => ({
    params: await running(queue, { name: 'c', child_queue: queue }),
    meanwhile: () => failNext(queue),
  }),
  withdrawJobWait: async (queue) => {
    const params = await running(queue, { name: 'nap' });
    await sleep(params);
    return { params, meanwhile: () => sleep(params) };
  },
  suspendJob: async (queue) => {
    const params = await running(queue);
    await sleep(params);
    return { params, meanwhile: () => kv.queue(queue).runNow('a') };
  },
  signalJob: async (queue) => ({ params: { ...(await added(queue)), name: 'go' } }),
  requestJobCancel: async (queue) => ({
    params: await added(queue),
    meanwhile: () => kv.queue(queue).cancel('a'),
  }),
  runJobNow: async (queue) => ({ params: await added(queue, 'a', DAY_MS) }),
  putSchedule: (queue) => ({
    params: { queue, id: 'a', every_ms: DAY_MS },
    meanwhile: () => schedule(queue),
  }),
  deleteSchedule: async (queue) => {
    await schedule(queue);
    return { params: { queue, id: 'a' }, meanwhile: () => schedule(queue) };
  },
  changeMembers: () => ({ body: { change: { type: 'prefer-leader', sites: [] } } }),
  changeAuth: (name) => ({ body: { create: { name, id: tokenIdOf('kvd_a') } } }),
};

/** A worker's own keys are left out, because its lease is revoked in the background. */
async function stateOf(name: string): Promise<string[]> {
  const state: string[] = [];
  for (const prefix of [name, `kvd/queue/${name}/`])
    for await (const { key, modRevision } of kv.scan({ prefix }))
      if (!/\/(worker|completed)\//.test(key)) state.push(`${key} ${modRevision}`);
  return state;
}

t.test('every write returns its first response to a repetition, and changes nothing', async (t) => {
  t.strictSame(
    writes.map(({ operationId }) => operationId).sort(),
    [...Object.keys(SCENARIOS), ...REPEATABLE].sort(),
  );
  await send('putKey', { params: { key: 'other' } }, 'used');
  await kv.outcome({ idempotencyKey: 'fenced' });
  for (const [name, prepare] of Object.entries(SCENARIOS)) {
    api.address = follower;
    const scenario = await prepare(name);
    const prepared = await stateOf(name);
    t.match(await send(name, scenario, 'used'), /^409 .*KVD_IDEMPOTENCY_CONFLICT/, name);
    t.match(await send(name, scenario, 'fenced'), /^409 .*KVD_FENCED/, name);
    t.strictSame(await stateOf(name), prepared, name);

    const first = await send(name, scenario, name);
    t.match(first, /^200 /, name);
    await scenario.meanwhile?.();
    const before = await stateOf(name);
    api.address = leader;
    t.equal(await send(name, scenario, name), first, name);
    t.strictSame(await stateOf(name), before, name);
    t.has(await kv.outcome({ idempotencyKey: name }), { status: 'applied' }, name);
  }
});

t.test('concurrent attempts take one job, and finish it once', async (t) => {
  const queue = 'concurrent';
  for (const id of ['a', 'b', 'c']) await added(queue, id);
  const thrice = async (name: string, params: Params): Promise<string> => {
    const [first = '', ...others] = await Promise.all(
      [1, 2, 3].map(() => send(name, { params }, queue + name)),
    );
    t.strictSame(others, [first, first]);
    return first;
  };
  const { id, claim } = JSON.parse((await thrice('takeJob', { queue })).slice(4)) as {
    id: string;
    claim: string;
  };
  t.has(await kv.queue(queue).status(), { running: 1, waiting: 2 });
  t.match(await thrice('finishJob', { queue, id, claim }), /^200 /);
  t.match(await thrice('takeJob', { queue }), /KVD_LOCK_LOST/);
  t.match(
    await send('finishJob', { params: { queue, id, claim }, body: 1 }, `${queue}finishJob`),
    /CONFLICT/,
  );
});

t.test('a long poll that was declared never to happen gives its job back', async (t) => {
  const queue = 'given-back';
  const poll = send('takeJob', { params: { queue, wait_ms: 60_000 } }, queue);
  await until(async () => (await kv.count({ prefix: `kvd/queue/${queue}/worker/` })) > 0, 'the poll');
  await kv.outcome({ idempotencyKey: queue });
  await added(queue);
  t.match(await poll, /KVD_FENCED/);
  t.has(await kv.queue(queue).get('a'), { state: 'waiting' });
});

t.test('a body that is not text is refused, unless it is a value or an error', async (t) => {
  const bodies = [Buffer.from('café', 'latin1'), Buffer.from([0xff, 0xfe, 0x41])];
  for (const { operationId, requestBody, path, parameters } of writes) {
    if (
      !requestBody?.content['application/json'] ||
      operationId === 'failJob' ||
      path.startsWith('/v1/local')
    )
      continue;
    const params = Object.fromEntries(
      parameters.filter(({ required }) => required).map(({ name }) => [name, '1']),
    );
    for (const body of bodies)
      t.match(await send(operationId, { params, body }), /^400 .*"the body/, operationId);
  }
  const params = await running('errors');
  t.match(
    await send('storeJobStep', { params: { ...params, name: 's', failed: true }, body: bodies[0] }),
    /^200 /,
  );
  t.match(await send('failJob', { params, body: Buffer.alloc(900_000, 'café', 'latin1') }), /^200 /);
  t.match(await kv.queue('errors').get('a'), { state: 'failed', error: /^caf\ufffd/ });
});

t.test(
  'an add that 0.9.0 has stored under its key, with no reservation of the id, can be repeated',
  async (t) => {
    const params = { queue: 'upgraded', id: 'a' };
    const first = await send('addJob', { params: { ...params, keep_ms: 0 }, body: 1 }, 'upgraded');
    t.match(first, /^200 .*"added":true/);
    t.equal(await send('addJob', { params, body: 1 }, 'upgraded'), first);
    t.match(await send('addJob', { params, body: 2 }, 'upgraded'), /^409 /);
  },
);
