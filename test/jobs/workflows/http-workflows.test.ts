/** Groups and workflows over HTTP, at a follower. */
import { PermanentError } from '@kvd/client';
import { tokenIdOf } from '@kvd/store-protocol';
import t from 'tap';
import { startDaemonCluster } from '../../support/daemon-cluster.js';

interface Wait {
  readonly outcome?: string;
  readonly value?: unknown;
}
interface Body extends Wait {
  readonly id: string;
  readonly claim: string;
  readonly state: string;
  readonly applied: boolean;
  readonly history: readonly { readonly name: string; readonly outcome: string }[];
  readonly steps: Readonly<Record<string, unknown>>;
  readonly waits: Readonly<Record<string, Wait>>;
}
type Reply = Body & { readonly status: number };

const DAY_MS = 86_400_000;

const cluster = await startDaemonCluster(t, { replicas: 2 });
const base = `http://${cluster.address((await cluster.leader()) === 1 ? 2 : 1)}/v1`;
const headers: Record<string, string> = { 'Kvd-Timeout-Ms': '60000' };

async function send(method: string, path: string, body?: unknown, more = {}): Promise<Reply> {
  const init = {
    method,
    headers: { ...headers, ...more },
    body: body === undefined ? null : JSON.stringify(body),
  };
  const response = await fetch(`${base}/${path}`, init);
  return { ...(JSON.parse((await response.text()) || '{}') as Body), status: response.status };
}
const post = (path: string, body?: unknown, more = {}) => send('POST', `queues/${path}`, body, more);
const get = (path: string) => send('GET', `queues/${path}`);
const valueOf = async (key: string) => (await fetch(`${base}/kv/${key}`, { headers })).text();

/** Takes a job. `act` sends a request with its claim. */
async function take(queue: string, waitMs = 60_000) {
  const job = await post(`${queue}/take?wait_ms=${waitMs}&ttl_ms=600000&history`);
  const act = (action: string, query = '', body?: unknown) =>
    post(`${queue}/${encodeURIComponent(job.id)}/${action}?claim=${job.claim}&${query}`, body);
  return { job, act };
}

t.test('a group runs in order, and a permanent failure lets the next job start', async (t) => {
  for (const id of ['a', 'b']) await post(`ordered?id=${id}&group=p%2F1&attempts=5`);
  const first = await take('ordered');
  t.match(first.job, { id: 'a', group: 'p/1' });
  t.equal((await take('ordered', 0)).job.status, 204);
  t.equal((await first.act('fail', 'permanent', 'no consent')).state, 'failed');
  t.equal((await take('ordered')).job.id, 'b');
  for (const query of ['group=', 'group=%FF', 'max_backoff_ms=soon'])
    t.equal((await post(`ordered?${query}`)).status, 400, query);
});

t.test('max_backoff_ms bounds the backoff', async (t) => {
  await post(`backoff?id=a&backoff_ms=${DAY_MS}&max_backoff_ms=1`);
  await (await take('backoff')).act('fail');
  t.match((await take('backoff')).job, { id: 'a', attempt: 2 });
});

t.test('a schedule passes its group on to its jobs', async (t) => {
  await send('PUT', 'schedules/ticks/s?every_ms=100&group=g');
  t.match((await take('ticks')).job, { group: 'g' });
  await send('DELETE', 'schedules/ticks/s');
});

t.test('the concurrency limits are applied, shown and reset', async (t) => {
  const path = 'limited/settings/concurrency';
  await post(`${path}?total=2&per_group=3`);
  t.strictSame(await get(path), { total: 2, perGroup: 3, status: 200 });
  for (const id of ['a', 'b', 'concurrency']) await post(`limited?id=${id}&group=g`);
  await take('limited');
  await take('limited');
  t.equal((await take('limited', 0)).job.status, 204);
  t.equal((await get('limited/concurrency')).state, 'waiting', 'no job id is reserved');
  t.equal((await post(`${path}?total=0`)).status, 400);
  await post(path);
  t.strictSame(await get(path), { total: null, perGroup: 1, status: 200 });
});

t.test('run-now ends a delay or a sleep, and nothing else', async (t) => {
  const runNow = async () => (await post('now/a/run-now')).status;
  t.equal(await runNow(), 404);
  await post(`now?id=a&delay_ms=${DAY_MS}`);
  t.equal(await runNow(), 200);
  const first = await take('now');
  t.equal(await runNow(), 404, 'a running job');
  await first.act('wait', `name=nap&timeout_ms=${DAY_MS}`);
  await first.act('wait', 'name=go&signal=go');
  await first.act('suspend');
  t.equal(await runNow(), 200);
  const second = await take('now');
  t.match(second.job, { attempt: 1, waits: { nap: { outcome: 'timeout' } } });
  await second.act('suspend');
  t.equal(await runNow(), 404, 'a wait for a signal');
  t.same(Object.keys((await get('now?state=suspended')).waits), ['go'], 'a listing has the pending waits');
  await post('now/a/signal?name=go');
  await (await take('now')).act('fail', 'permanent');
  t.equal(await runNow(), 404, 'a failed job');
});

t.test('signals', async (t) => {
  t.equal((await post('signals/a/signal?name=go')).status, 404);
  await post('signals?id=a');
  t.equal((await post('signals/a/signal')).status, 400);
  for (const _ of [1, 2]) await post('signals/a/signal?name=go', { n: 1 }, { 'Idempotency-Key': 'once' });
  const { act } = await take('signals');
  t.equal((await act('suspend')).status, 400, 'there is nothing to wait for');
  t.equal((await act('wait', 'name=first')).status, 400);
  t.match(
    await act('wait', 'name=first&signal=go'),
    { outcome: 'signal', value: { n: 1 } },
    'an early signal',
  );
  t.equal((await act('wait', 'name=second&signal=go')).outcome, undefined, 'the retry sent no second signal');
  t.equal(
    (await act('wait', 'name=first&timeout_ms=1')).status,
    400,
    'the name is taken by another kind of wait',
  );
  await post('signals/a/signal?name=go');
  t.equal((await act('suspend')).state, 'waiting', 'a wait ended before the suspension');
  t.equal((await act('wait', 'name=third&signal=go')).status, 409);
  t.equal((await (await take('signals')).act('suspend')).status, 400, 'every wait has been seen');
});

t.test('children are added once, and large steps and results arrive with the job', async (t) => {
  const large = 'x'.repeat(600_000);
  await post('parents?id=p%2F1');
  const parent = await take('parents');
  await Promise.all([
    ...['a', 'b', 'a', 'b'].map((name) => parent.act('call', `name=${name}&child_queue=children`, name)),
    ...['s', 't'].map((name) => parent.act('step', `name=${name}`, large)),
  ]);
  t.equal((await parent.act('suspend')).state, 'suspended');
  for (const _ of [1, 2]) {
    const child = await take('children');
    t.match(child.job, { parent: { queue: 'parents', id: 'p/1' } });
    await child.act('finish', '', large);
  }
  t.equal((await take('children', 0)).job.status, 204);
  const { job, act } = await take('parents');
  const results = [job.steps['s'], job.steps['t'], job.waits['a']?.value, job.waits['b']?.value];
  t.same(
    results.map((each) => each === large),
    [true, true, true, true],
  );
  t.ok((await get('parents/p%2F1')).waits['b']?.value === large);
  t.equal((await act('call', 'name=a&child_queue=children')).outcome, 'done');
  t.equal((await act('call', 'name=c&child_queue=parents&child_id=p%2F1')).outcome, 'duplicate');
});

t.test('a transactional step is applied exactly once', async (t) => {
  const increment = [{ add: { key: 'total', delta: 1 } }];
  await post('transact?id=a&backoff_ms=0');
  const first = await take('transact');
  const replies = await Promise.all(
    ['a', 'a', 'b', 'a', 'b'].map((name) => first.act('transact', `name=${name}`, increment)),
  );
  t.same(new Set(replies.map(({ status }) => status)), new Set([200]));
  t.equal(replies.filter(({ applied }) => applied).length, 2);
  await send('PUT', 'kv/text', 'not a number');
  const failing = await first.act('transact', 'name=c', [...increment, { add: { key: 'text', delta: 1 } }]);
  t.equal(failing.status, 409);
  t.match(await first.act('transact', 'name=c', [{ add: { key: 'total' } }]), {
    status: 400,
    message: /operations\[0\]/,
  });
  await first.act('fail');
  t.equal((await first.act('transact', 'name=d', increment)).status, 409, 'the claim has ended');
  const second = await take('transact');
  t.strictSame(second.job.steps, { a: null, b: null });
  t.equal((await second.act('transact', 'name=a', increment)).applied, false);
  t.equal(await valueOf('total'), '2');
});

const eventsOf = ({ history }: Reply): string[] => history.map(({ name, outcome }) => `${name} ${outcome}`);

t.test('steps, errors and waits are replayed in the order in which the worker saw them', async (t) => {
  await post('order?id=a');
  await post('order/a/signal?name=go');
  const first = await take('order');
  await first.act('step', 'name=a', 1);
  await first.act('wait', 'name=go&signal=go');
  await first.act('step', 'name=racer&after=0', 2);
  for (const error of ['no route', 'repeated']) await first.act('step', 'name=b&failed', error);
  await first.act('step', 'name=a&failed', 'too late');
  await first.act('transact', 'name=c', []);
  for (const request of ['step name=kvd:retry', 'step name=d&after=-1', 'wait name=kvd:cancel&signal=s'])
    t.equal((await first.act(...(request.split(' ') as [string, string]))).status, 400, request);
  await first.act('release');
  const { job } = await take('order');
  t.strictSame(eventsOf(job), ['a done', 'racer done', 'go signal', 'b failed', 'c done']);
  t.match(job.history.slice(3), [{ error: /^no route$/ }, { type: 'transaction' }]);
  t.strictSame(job.steps, { a: 1, racer: 2, c: null });
  t.match(await get('order/a/history?last=1'), { position: 5, name: 'c' });
});

t.test('a withdrawn wait gives back its signal, and unread signals are reported', async (t) => {
  await post('unread?id=a');
  await post('unread/a/signal?name=go', 'first');
  const { act } = await take('unread');
  await act('wait', 'name=loser&signal=go');
  t.match(await act('withdraw-wait', 'name=loser'), { withdrawn: true });
  t.match(await act('withdraw-wait', 'name=loser'), { withdrawn: false });
  t.match(await act('finish', 'if_signals_read'), { status: 409, code: 'KVD_CONDITION_FALSE' });
  t.match(await act('wait', 'name=loser&signal=go'), { value: 'first' }, 'the wait is added again');
  await post('unread/a/signal?name=go', 'second');
  t.match(await act('finish'), { state: 'done', unreadSignals: 1 });
  t.match(await get('unread/a'), { unreadSignals: 1 });
  t.match(await act('finish', 'if_signals_read'), { code: 'KVD_LOCK_LOST' });
});

t.test('a worker learns of a request to cancel', async (t) => {
  await post('cancel?id=a');
  const first = await take('cancel');
  t.notHas(await first.act('keep-alive'), { cancelRequested: true });
  await first.act('wait', 'name=go&signal=go');
  await post('cancel/a/request-cancel');
  t.match(await first.act('keep-alive'), { cancelRequested: true });
  t.equal((await first.act('suspend')).state, 'waiting');
  t.match((await take('cancel')).job, { cancelRequested: true, history: [{ type: 'cancel' }] });
});

t.test('a retry reopens a failed step, and repairs a failed child', async (t) => {
  const call = 'name=c&child_queue=repaired';
  await post('repair?id=a');
  const first = await take('repair');
  await first.act('call', call, 1);
  await first.act('suspend');
  const child = await take('repaired');
  await child.act('step', 'name=kept', 1);
  await child.act('step', 'name=broken&failed');
  await child.act('fail', 'permanent');
  await (await take('repair')).act('fail', 'permanent');

  await post('repair/a/retry');
  const second = await take('repair');
  t.strictSame(second.job.waits, {});
  t.equal((await second.act('call', call, 1)).outcome, undefined);
  await second.act('suspend');
  const repaired = await take('repaired');
  t.equal(repaired.job.id, child.job.id);
  t.strictSame(eventsOf(repaired.job), ['kept done']);
  await repaired.act('finish', '', 'ok');
  t.match((await take('repair')).job.waits, { c: { outcome: 'done', value: 'ok' } });
});

t.test('a repeated retry with an idempotency key does not reopen a later failure', async (t) => {
  const runAndFail = async (): Promise<void> => {
    const { act } = await take('keyed');
    await act('step', 'name=s', 1);
    await act('fail', 'permanent');
  };
  const retry = () => post('keyed/a/retry?from=s', undefined, { 'Idempotency-Key': 'retry' });
  await post('keyed?id=a');
  await runAndFail();
  t.equal((await retry()).status, 200);
  await runAndFail();
  t.equal((await retry()).status, 200);
  t.equal((await get('keyed/a')).state, 'failed');
  t.match(await get('keyed/a/history'), { name: 's' });
});

t.test('a worker takes over a workflow of the client, without its internal records', async (t) => {
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const worker = kv.queue('mixed').workflow(
    async (job) => {
      await job.step('flaky', ({ attempt }) => (attempt < 2 ? Promise.reject(new Error('busy')) : 1), {
        backoffMs: 1,
      });
      await job.step('broken', () => Promise.reject(new PermanentError('declined')));
    },
    { onFailed: () => undefined },
  );
  await post('mixed?id=a');
  t.equal((await get('mixed/a?wait_ms=60000')).state, 'failed');
  await worker.close();
  await post('mixed/a/retry');
  const { job } = await take('mixed');
  t.strictSame(job.steps, { flaky: 1 });
  t.strictSame(eventsOf(job), ['flaky done']);
});

t.test('a token needs write permission on each queue and key that it changes', async (t) => {
  await send('POST', 'auth', { enable: { name: 'admin', id: tokenIdOf('kvd_admin') } });
  headers['Authorization'] = 'Bearer kvd_admin';
  await send('POST', 'auth', {
    create: { name: 'app', id: tokenIdOf('kvd_app'), write: ['kvd/queue/own/', 'app/'] },
  });
  headers['Authorization'] = 'Bearer kvd_app';
  await post('own?id=a&group=g');
  const { act } = await take('own');
  const denied = [
    await act('call', 'name=c&child_queue=other'),
    await act('transact', 'name=t', [{ put: { key: 'secret', value: '' } }]),
    await post('now/a/signal?name=go'),
    await post('now/a/run-now'),
    await post('now/settings/concurrency?total=1'),
    await get('now/settings/concurrency'),
  ];
  t.same(
    denied.map(({ status }) => status),
    denied.map(() => 403),
  );
  const allowed = [
    await act('call', 'name=c&child_queue=own'),
    await act('transact', 'name=t', [{ put: { key: 'app/a', value: '' } }]),
    await act('wait', `name=nap&timeout_ms=${DAY_MS}`),
    await act('step', 'name=s&failed'),
    await act('withdraw-wait', 'name=nap'),
    await act('wait', `name=nap&timeout_ms=${DAY_MS}`),
    await act('suspend'),
    await post('own/a/signal?name=go'),
    await post('own/a/run-now'),
    await post('own/settings/concurrency?total=1'),
  ];
  t.same(
    allowed.map(({ status }) => status),
    allowed.map(() => 200),
  );
});
