/**
 * Keeps the OpenAPI document true. Every operation is called on a real replica, and every response is validated against
 * the document.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import { tokenIdOf } from '@kvd/store-protocol';
import { Validator } from '@seriousme/openapi-schema-validator';
import t, { type Test } from 'tap';
import { kvctlBin, localClusterDirectory, root, runProgram } from '../support/cluster.js';
import { startDaemonCluster } from '../support/daemon-cluster.js';
import { type Call, OpenApiClient, type OpenApiDocument, type Operation } from './support/openapi-client.js';

const BINARY = Buffer.from([0, 255, 254]);
/** Operations whose handlers ignore the query. */
const IGNORES_QUERY = /^\/(livez|readyz|metrics|v1\/status|v1\/local.*|v1\/chaos\/campaign)$/;

const cluster = await startDaemonCluster(t, { replicas: 2, flagsOf: (id) => ['--site', `site-${id}`] });
const leader = await cluster.leader();
const follower = leader === 1 ? 2 : 1;
const served = await fetch(`http://${cluster.address(follower)}/v1/openapi.json`);
const documentText = await served.text();
const api = new OpenApiClient(JSON.parse(documentText) as OpenApiDocument);
api.address = cluster.address(follower);
// On a busy machine, a single sync may take seconds.
api.headers = { 'Kvd-Timeout-Ms': '60000' };

/** Valid values for the path parameters of an operation. */
function pathParamsOf({ parameters }: Operation): Record<string, string> {
  return Object.fromEntries(parameters.filter((each) => each.in === 'path').map(({ name }) => [name, '1']));
}

/** Reads a list in both forms. The object's items, and then its other fields, must equal the lines. */
async function list(t: Test, operationId: string, call: Call = {}): Promise<void> {
  const lines = await api.call<object[]>(operationId, call);
  const { revision, items, ...summary } = await api.call<{ revision: number; items: object[] }>(
    `${operationId}Json`,
    call,
  );
  t.ok(revision > 0, operationId);
  t.strictSame(Object.keys(summary).length === 0 ? items : [...items, summary], lines, operationId);
}

t.test('the document is valid OpenAPI 3.1', async (t) => {
  const validator = new Validator();
  t.same(await validator.validate(JSON.parse(documentText) as Record<string, unknown>), { valid: true });
  t.equal(validator.version, '3.1');
  t.equal(new Set(api.operations.map(({ operationId }) => operationId)).size, api.operations.length);
  for (const operation of api.operations) {
    const placeholders = [...operation.path.matchAll(/\{(\w+)\}/g)].map(([, name]) => name);
    t.same(Object.keys(pathParamsOf(operation)), placeholders, operation.path);
  }
});

t.test('the token is optional, as it is without authentication', async (t) => {
  t.strictSame((JSON.parse(documentText) as { security: unknown }).security, [{}, { bearerToken: [] }]);
  t.same(
    api.operations.filter(({ security }) => security !== undefined),
    [],
  );
});

t.test('every list has an operation whose only media type is JSON', async (t) => {
  const mediaTypesOf = (operation: Operation | undefined): string[] =>
    Object.keys(operation?.responses[200]?.content ?? {});
  for (const operation of api.operations) {
    // The lines of a drill report its progress, and are not a list.
    if (!mediaTypesOf(operation).includes('application/x-ndjson') || operation.path === '/v1/local') continue;
    const counterpart = api.operations.find(
      ({ operationId }) => operationId === `${operation.operationId}Json`,
    );
    t.strictSame(mediaTypesOf(counterpart), ['application/json'], operation.operationId);
  }
});

t.test('the manual names every operation', async (t) => {
  const text = readFileSync(path.join(root, 'docs/reference/HTTP.md'), 'utf8').replace(
    /(?<=\/)[A-Z]+\b/g,
    '*',
  );
  for (const operation of api.operations) {
    const route = `${operation.method} ${operation.path.replace(/\{\w+\}/g, '*')}`;
    t.ok(text.includes(`\`${route}\``), route);
  }
});

for (const [role, id] of Object.entries({ leader, follower })) {
  t.test(`keys, transactions and history at the ${role}`, async (t) => {
    api.address = cluster.address(id);
    const prefix = `${role}/`;
    const key = `${prefix}a/b`;
    const { lease } = await api.call<{ lease: string }>('grantLease', { body: { ttlMs: 600_000 } });
    const note = { 'Idempotency-Key': role, 'Kvd-Principal': 'ada', 'Kvd-Reason': 'a test' };
    const put = { params: { key, lease, ...note }, body: BINARY };
    const { revision } = await api.call<{ revision: number }>('putKey', put);
    await api.call('putKey', { params: { key, ...note }, status: 409 });
    await api.call('putKey', { params: { key, if_absent: true }, status: 409 });
    await api.call('putKey', { params: { key, lease: '7' }, status: 404 });
    await api.call('putKey', { params: { key: 'k'.repeat(5000) }, status: 413 });
    await api.call('getKey', { params: { key, revision } });
    await api.call('getKey', { params: { key: 'absent', consistency: 'stale' }, status: 404 });
    await api.call('getKey', { params: { key, max_staleness_ms: 500, min_revision: revision } });
    await api.call('resolveOutcome', { body: { idempotencyKey: role } });
    await api.call('resolveOutcome', { body: { operation: '65536.900000' } });

    const operations = [
      { put: { key: `${prefix}c`, value: 'some text' } },
      { put: { keyBase64: Buffer.from(`${prefix}\xff`, 'latin1').toString('base64'), value: '', lease } },
      { add: { key: `${prefix}n`, delta: -2 } },
      { get: { key } },
      { get: { key: 'absent' } },
      { delete: { key: 'absent' } },
      { deletePrefix: { prefix: 'x' } },
      { deleteRange: { from: 'y', to: 'z' } },
      { append: { journal: role, value: 'first' } },
      { enqueue: { queue: 'other', data: { n: 1 }, priority: -1 } },
      { signal: { queue: 'other', id: 'absent', name: 's', data: 1 } },
      { cancel: { queue: 'other', id: 'absent' } },
      { requestCancel: { queue: 'other', id: 'absent', required: false } },
      { wait: { queue: 'other', id: 'absent', claim: 1, name: 'w', signal: 's', timeoutMs: 1 } },
      {
        call: {
          queue: 'other',
          id: 'absent',
          claim: 1,
          name: 'c',
          child: { queue: 'q', data: 1, group: 'g' },
        },
      },
    ];
    const conditions = [
      { key, exists: false },
      { key, lease },
      { prefix, count: 0, op: '>' },
    ];
    await api.call('runTransaction', { body: { if: conditions, else: operations } });
    await api.call('runTransaction', {
      body: { if: conditions, else: [{ add: { key, delta: '1' } }] },
      status: 409,
    });

    await list(t, 'listKeys', { params: { prefix, reverse: true } });
    await api.call('listKeys', { params: { prefix, count_only: true, at: new Date().toISOString() } });
    const counted = await api.call('listKeysJson', { params: { prefix, count_only: true } });
    t.hasStrict(counted, { items: [], count: 4 });
    await list(t, 'listFolder', { params: { prefix, details: true, limit: 2 } });
    await list(t, 'searchKeys', { params: { text: 'e', prefix, in: 'both', limit: 2 } });
    await api.call('getLease', { params: { lease } });
    await api.call('listLeases');
    t.match(await api.call('listLeasesJson'), { items: [{ lease }] });
    await api.call('keepLeaseAlive', { params: { lease } });
    await api.call('grantLease', { body: { ttlMs: 1000, lease }, status: 409 });
    await api.call('revokeLease', { params: { lease } });
    await api.call('getLease', { params: { lease }, status: 404 });
    await api.call('deleteKey', { params: { key: `${prefix}c`, if_revision: 1 }, status: 409 });
    await api.call('deleteKey', { params: { key: `${prefix}c` } });
    await list(t, 'getHistory', { params: { prefix, from_revision: revision } });
    await api.call('watchKeys', {
      params: { prefix, from_revision: revision, previous: true },
      until: '"delete"',
    });
    await list(t, 'restoreKeys', { body: { prefix, revision, plan: true } });
    await api.call('restoreKeysJson', { body: { prefix, revision }, status: 400 });
    await api.call('restoreKeys', { body: { prefix, revision, ifUnchangedSince: revision }, status: 409 });
    await api.call('restoreKeys', { body: { prefix, revision, parts: true } });
    await api.call('deletePrefix', { params: { prefix, limit: 1 } });
    await api.call('erase', { body: { key: `${role}-erased`, dry_run: true } });
    await api.call('erase', { body: { prefix: `${role}-erased`, reason: 'a test' } });
    await api.call('listErasures', { params: { after: 0, limit: 5 } });
    t.match(await api.call('listErasuresJson'), { items: [{ id: 1, reason: 'a test' }] });
    await api.call('compactHistory', { body: { revision: revision + 2 } });
    await api.call('getKey', { params: { key, revision }, status: 410 });
    await api.call('watchKeys', { params: { key, from_revision: revision }, status: 410 });

    await api.call('appendToJournal', { params: { journal: role, 'Kvd-Principal': 'ada' }, body: BINARY });
    await list(t, 'readJournal', { params: { journal: role, details: true } });
    await list(t, 'listJournals');
  });

  t.test(`queues and schedules at the ${role}`, async (t) => {
    const queue = role;
    const job = { queue, id: 'order/17' };
    const take = async () => {
      const params = { queue, wait_ms: 60_000, ttl_ms: 600_000 };
      return { ...job, claim: (await api.call<{ claim: string }>('takeJob', { params })).claim };
    };
    await api.call('takeJob', { params: { queue }, status: 204 });
    await api.call('addJob', {
      params: { ...job, attempts: 1, keep_ms: 600_000, group: 'g' },
      body: { to: 'ada' },
    });
    await api.call('getJob', { params: { ...job, wait_ms: 1 }, status: 503 });
    const firstAttempt = await take();
    await api.call('keepJobAlive', { params: firstAttempt });
    await api.call('setJobProgress', { params: firstAttempt, body: 50 });
    await api.call('storeJobStep', { params: { ...firstAttempt, name: 'charge' }, body: { paid: true } });
    await api.call('failJob', { params: firstAttempt, body: { reason: 'no route' } });
    await api.call('finishJob', { params: firstAttempt, status: 409 });
    await list(t, 'listJobs', { params: { queue, state: 'failed' } });
    await api.call('retryJob', { params: job });
    const secondAttempt = await take();
    const transact = { params: { ...secondAttempt, name: 'count' }, body: [{ add: { key: 'n', delta: 1 } }] };
    await api.call('transactJobStep', transact);
    await api.call('transactJobStep', transact);
    await api.call('addJobWait', { params: { ...secondAttempt, name: 'nap', timeout_ms: 600_000 } });
    await api.call('signalJob', { params: { ...job, name: 'go' }, body: { by: 'post' } });
    const child = { child_queue: `${queue}-children`, child_id: 'c' };
    await api.call('callChildJob', { params: { ...secondAttempt, name: 'child', ...child }, body: 1 });
    await api.call('getJob', { params: { queue: child.child_queue, id: child.child_id } });
    await api.call('suspendJob', { params: secondAttempt });
    await list(t, 'listJobs', { params: { queue, state: 'suspended' } });
    await api.call('runJobNow', { params: job });
    const resumed = await take();
    await api.call('addJobWait', { params: { ...resumed, name: 'go', signal: 'go' } });
    await api.call('storeJobStep', { params: { ...resumed, name: 'mail', failed: true }, body: 'no route' });
    await api.call('requestJobCancel', { params: job });
    await api.call('keepJobAlive', { params: resumed });
    await list(t, 'getJobHistory', { params: job });
    await api.call('withdrawJobWait', { params: { ...resumed, name: 'go' } });
    await api.call('finishJob', { params: { ...resumed, if_signals_read: true }, status: 409 });
    await api.call('finishJob', { params: resumed, body: 'sent' });
    await api.call('requestJobCancel', { params: job, status: 404 });
    await api.call('signalJob', { params: { ...job, name: 'go' }, status: 404 });
    await api.call('runJobNow', { params: job, status: 404 });
    await api.call('setQueueConcurrency', { params: { queue, total: 5 } });
    await api.call('setQueueConcurrency', { params: { queue } });
    await api.call('getQueueConcurrency', { params: { queue } });
    await api.call('getJob', { params: job });
    await api.call('removeJob', { params: job });
    await api.call('removeJob', { params: job, status: 404 });
    await api.call('retryFailedJobs', { params: { queue } });
    const other = { queue: 'released', id: 'a' };
    await api.call('addJob', { params: other, body: 1 });
    const taken = await api.call<{ claim: string }>('takeJob', {
      params: { queue: other.queue, wait_ms: 10_000 },
    });
    await api.call('releaseJob', { params: { ...other, claim: taken.claim, delay_ms: 0.5 } });
    await api.call('clearQueue', { params: { queue: other.queue } });
    await api.call('pauseQueue', { params: { queue } });
    await api.call('resumeQueue', { params: { queue } });
    await list(t, 'listQueues');
    await api.call('setQueueRateLimit', { params: { queue, jobs: 10, per_ms: 1000 } });
    await api.call('setQueueRateLimit', { params: { queue } });

    await api.call('putSchedule', {
      params: { ...job, cron: '0 7 1 1 *', time_zone: 'Europe/Berlin' },
      body: {},
    });
    await api.call('putSchedule', { params: { queue, id: 'hourly', every_ms: 3_600_000 } });
    await api.call('listSchedules', { params: { queue } });
    await api.call('deleteSchedule', { params: job });
    await api.call('deleteSchedule', { params: job, status: 404 });
  });

  t.test(`members, backups and status at the ${role}`, async (t) => {
    for (const operationId of ['checkLiveness', 'getStatus', 'getMetrics', 'getRecentStats', 'listMembers'])
      await api.call(operationId);
    await api.call('changeMembers', { body: { change: { type: 'demote', id: follower }, plan: true } });
    const preference = { type: 'prefer-leader', sites: ['site-1'] };
    await api.call('changeMembers', { body: { change: preference, plan: true } });
    await api.call('changeMembers', { body: { change: { type: 'finalize-upgrade' }, plan: true } });
    await api.call('downloadSnapshot', { params: { consistency: 'stale' } });
    await api.call('streamLog', { until: '' });
    await api.call('acknowledgeLog', { params: { reader: 'test', from: 1_000_000 } });
    await api.call('traceSlots', { params: { last: 100 } });
    t.match(await api.call('traceSlotsJson', { params: { last: 1 } }), { items: [{ slot: Number }] });
    await api.call('traceSlots', { params: { key: 'absent' }, status: 404 });
    await api.call('streamActivity', { until: '}\n\n' });
    await api.call('setChaos', { body: { failRate: 0, roles: ['learner'] } });
    await api.call('getChaos');
    await api.call('getLocalCluster', { status: 404 });
  });
}

t.test(
  'an undocumented query parameter is rejected, and so is an integer outside its documented range',
  async (t) => {
    for (const operation of api.operations) {
      const documented = operation.parameters.filter((each) => each.in === 'query').map(({ name }) => name);
      if (IGNORES_QUERY.test(operation.path) || operation.operationId === 'getChaos') {
        t.same(documented, [], operation.operationId);
        continue;
      }
      const reply = await api.send(operation, { params: { ...pathParamsOf(operation), bogus: '' } });
      const { message } = api.checkResponse(operation, reply) as { message: string };
      t.match(message, /^unknown query parameter "bogus"/, operation.operationId);
      t.same(
        /expected one of: (.*)/.exec(message)?.[1]?.split(', ') ?? [],
        documented,
        operation.operationId,
      );
    }
    const error = await api.call('traceSlots', { params: { last: 501 }, status: 400 });
    t.match(error, { message: 'last must be an integer from 1 to 500' });
  },
);

t.test('with authentication, only the operations that the document calls public need no token', async (t) => {
  const [admin, app] = ['kvd_admin', 'kvd_app'];
  await api.call('changeAuth', { body: { enable: { name: 'admin', id: tokenIdOf(admin) } } });
  const anonymous = api.headers;
  api.headers = { ...anonymous, Authorization: `Bearer ${admin}` };
  const ranges = [{ access: 'write-only', from: 'a', to: 'c' }];
  const settings = { read: ['prices/'], ranges, ends: Date.now() + 3_600_000, rate: 1000, maxKeys: 10 };
  await api.call('changeAuth', { body: { create: { name: 'app', id: tokenIdOf(app), ...settings } } });
  await api.call('changeAuth', { body: { update: { name: 'app', maxBytes: 1000 } } });
  await api.call('changeAuth', { body: { revoke: 'absent' }, status: 404 });
  await api.call('getAuth', { params: { tokens: true } });
  await api.call('getStatus');

  api.headers = { ...anonymous, Authorization: `Bearer ${app}` };
  await api.call('getAuth');
  await api.call('getKey', { params: { key: 'secret' }, status: 403 });

  api.headers = anonymous;
  for (const operation of api.operations) {
    const reply = await api.send(operation, { params: pathParamsOf(operation) });
    api.checkResponse(operation, reply);
    const hasReducedResponse = ['getStatus', 'getMetrics'].includes(operation.operationId);
    t.equal(
      reply.status === 401,
      !operation.description?.endsWith('Requires no token.') && !hasReducedResponse,
      operation.operationId,
    );
  }
});

t.test('the operations of a local cluster, on the bundled kvd', async (t) => {
  const localDirectory = localClusterDirectory(t);
  const [port = 0] = await freePorts(1);
  await runProgram(kvctlBin, [
    'cluster',
    'up',
    '--dir',
    localDirectory,
    '--replicas',
    '1',
    '--port',
    `${port}`,
  ]);
  api.address = `127.0.0.1:${port}`;
  await api.call('getOpenApiDocument');
  await api.call('checkReadiness');
  await api.call('getStatus');
  await api.call('getLocalCluster');
  await api.call('runLocalAction', { body: { do: 'slow-disk', replica: 1, ms: 0 } });
  await api.call('setLocalFaults', { body: { mend: true, slowDiskMs: 0 } });
  await api.call('getLocalFaults');
  await api.call('startElection');
});

t.test('every successful response of every operation was exercised', async (t) => {
  const documented = api.operations.flatMap(({ operationId, responses }) =>
    Object.keys(responses)
      .filter((status) => status.startsWith('2'))
      .map((status) => `${operationId} ${status}`),
  );
  t.same(
    documented.filter((response) => !api.exercised.has(response)),
    [],
  );
});
