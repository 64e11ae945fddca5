/** `kvd/otel` with the real SDK. The client is connected to a follower. */
import path from 'node:path';
import { connect, type Job, op } from '@kvd/client';
import { instrument } from '@kvd/otel';
import { JOB_DATA_BYTES_MAX } from '@kvd/store-protocol';
import { context, ROOT_CONTEXT, SpanKind, SpanStatusCode, trace } from '@opentelemetry/api';
import {
  InMemorySpanExporter,
  NodeTracerProvider,
  type ReadableSpan,
  SimpleSpanProcessor,
} from '@opentelemetry/sdk-trace-node';
import t from 'tap';
import { root, runProgram } from '../support/cluster.js';
import {
  follower,
  kv,
  MODES,
  newQueue,
  QUIET,
  raise,
  reaches,
  warnings,
} from './workflows/support/workflow-cluster.js';

const TRACE_ID = '4bf92f3577b34da6a3ce929d0e0e4736';
const traceparentOf = (span: string): string => `00-${TRACE_ID}-${span.repeat(16)}-01`;

const exporter = new InMemorySpanExporter();
const started: ReadableSpan[] = [];
const recorder = Object.assign(new SimpleSpanProcessor(exporter), {
  onStart: (span: ReadableSpan) => void started.push(span),
});
new NodeTracerProvider({ spanProcessors: [recorder] }).register();
const uninstrument = instrument();
t.beforeEach(() => exporter.reset());

const inSpan = <T>(name: string, work: () => Promise<T>): Promise<T> =>
  trace.getTracer('test').startActiveSpan(name, (span) => work().finally(() => span.end()));
const spanNamed = (name: string): ReadableSpan | undefined =>
  exporter.getFinishedSpans().find((span) => span.name === name);

/** For each span, the names from its root down. A failed span ends in `!`. */
function paths(): string[] {
  const spans = exporter.getFinishedSpans();
  const pathOf = ({ name, parentSpanContext: parent }: ReadableSpan): string => {
    if (parent === undefined) return name;
    const known = spans.find((each) => each.spanContext().spanId === parent.spanId);
    return `${known === undefined ? 'remote' : pathOf(known)} > ${name}`;
  };
  return spans.map((span) => pathOf(span) + (span.status.code === SpanStatusCode.ERROR ? '!' : '')).sort();
}

function post(target: string, body: string, headers: Record<string, string> = {}): Promise<Response> {
  return fetch(`http://${follower}/v1/${target}`, { method: 'POST', body, headers });
}

for (const [mode, options] of MODES)
  t.test(`a request, its job, the steps and the child are one trace (${mode})`, async (t) => {
    const [orders, children] = [newQueue(), newQueue()];
    const handler = async (job: Job): Promise<void> => {
      await job.step('reserve', () => kv.get('stock').then(() => null));
      await job.transact('record', op.put('reserved', '1'));
      await job.call('ship', children);
      await job.step('charge', ({ attempt }) => attempt > 1 || raise(new Error('busy')), { backoffMs: 1 });
      await job.sleep('rest', 1);
    };
    const workers = [orders.workflow(handler, options), children.work((job) => job.step('pack', () => 1))];
    const { id } = await inSpan('request', () => orders.add(null));
    await orders.result(id);
    await Promise.all(workers.map((worker) => worker.close()));

    const job = `request > send ${orders.name} > process ${orders.name}`;
    const child = `${job} > send ${children.name}`;
    const expected = [
      'request',
      `request > send ${orders.name}`,
      `${job} > step reserve`,
      `${job} > step reserve > get`,
      `${job} > step charge`,
      `${job} > step charge!`,
      `${job} > txn`,
      child,
      `${child} > process ${children.name}`,
      `${child} > process ${children.name} > step pack`,
    ];
    t.strictSame(
      paths().filter((each) => each !== job),
      expected.sort(),
    );
    const [send, process] = [spanNamed(`send ${orders.name}`), spanNamed(`process ${orders.name}`)];
    const attributes = {
      'messaging.system': 'kvd',
      'messaging.destination.name': orders.name,
      'messaging.message.id': id,
    };
    t.has(send, {
      kind: SpanKind.PRODUCER,
      attributes: { ...attributes, 'messaging.operation.type': 'send' },
    });
    t.has(process, {
      kind: SpanKind.CONSUMER,
      attributes: { ...attributes, 'messaging.operation.type': 'process' },
    });
    t.equal(process?.links[0]?.context.spanId, send?.spanContext().spanId);
    t.not(
      spanNamed('step charge')?.parentSpanContext?.spanId,
      process?.spanContext().spanId,
      'a step belongs to the span that was running, and not to the first',
    );
  });

t.test('concurrent adds and transactions each have a span under their own caller', async (t) => {
  const queue = kv.queue('concurrent');
  await Promise.all([
    inSpan('a', () => queue.add(1)),
    inSpan('b', () => queue.add(2)),
    inSpan('c', () => queue.add(3, { group: 'g' })),
    inSpan('d', () => queue.add(4, { group: 'g' })),
    inSpan('e', () => kv.txn().then(op.enqueue(queue, 5)).else(op.enqueue('never', 6)).commit()),
  ]);
  const sends = ['a', 'b', 'c', 'd', 'e'].flatMap((name) => [name, `${name} > send concurrent`]);
  t.strictSame(paths(), [...sends, 'e > send never', 'e > txn']);
  t.strictSame(
    ['send concurrent', 'send never'].map((name) => spanNamed(name)?.attributes['kvd.job.added']),
    [true, false],
  );
  const stored = [];
  for await (const { traceparent } of queue.jobs()) stored.push(traceparent?.split('-')[1]);
  t.equal(new Set(stored).size, 5);
});

t.test('a worker in another process continues the trace', async (t) => {
  await inSpan('request', () => kv.queue('parcels').add(null));
  const { stdout } = await runProgram(path.join(root, 'test/jobs/support/traced-worker.mjs'), [follower]);
  t.match(JSON.parse(stdout), [
    ['step label', String],
    ['process parcels', spanNamed('send parcels')?.spanContext().spanId],
  ]);
});

t.test('a failed attempt is an error, and closing a client is none', async (t) => {
  await inSpan('request', async () => {
    const own = await connect({ endpoints: [follower] });
    const queue = own.queue('closing');
    const handler = (job: Job): unknown =>
      job.id === 'bad' ? raise(new RangeError('no')) : job.waitFor('go');
    queue.workflow(handler, QUIET);
    for (const id of ['bad', 'a']) await queue.add(null, { id });
    await Promise.all([reaches(queue, 'failed', 'bad'), reaches(queue, 'suspended')]);
    await own.lock.acquire('held');
    own.watch({ prefix: 'closing/' });
    const waiting = Promise.allSettled([queue.result('a'), own.lock.acquire('held')]);
    await own.close();
    await waiting;
  });
  t.strictSame(
    paths().filter((each) => each.endsWith('!')),
    ['request > send closing > process closing!'],
  );
  t.equal(spanNamed('process closing')?.attributes['error.type'], 'RangeError');
});

t.test('HTTP passes the trace context on, and a retry may have another', async (t) => {
  const headers = { traceparent: traceparentOf('a'), tracestate: 'shop=1,', 'idempotency-key': 'once' };
  const { traceparent: _, ...untraced } = headers;
  for (const target of ['queues/by-http?id=a', 'queues/by-http?id=b&priority=1&jitter=0.5']) {
    const replies = [];
    for (const each of [headers, { ...headers, traceparent: traceparentOf('b') }, untraced])
      replies.push(
        await (await post(target, '1', { ...each, 'idempotency-key': target, 'kvd-reason': 'test' })).json(),
      );
    t.match(
      replies,
      Array.from(replies, () => ({ added: true })),
    );
    t.equal((await post(target, '2', { ...headers, 'idempotency-key': target })).status, 409);
  }
  t.has(await (await post('queues/by-http/take', '')).json(), {
    id: 'b',
    traceparent: headers.traceparent,
    tracestate: 'shop=1,',
  });
  const queue = kv.queue('by-http');
  const worker = queue.work(() => 'done');
  await queue.result('a');
  await worker.close();
  t.has(spanNamed('process by-http')?.parentSpanContext, { traceId: TRACE_ID, spanId: 'a'.repeat(16) });
  t.equal(spanNamed('process by-http')?.spanContext().traceState?.get('shop'), '1');
});

t.test('an HTTP worker passes a trace context on to its child', async (t) => {
  await kv.queue('http-parents').add(null, { id: 'a' });
  const { claim } = (await (await post('queues/http-parents/take', '')).json()) as { claim: string };
  const traceparent = traceparentOf('c');
  await post(`queues/http-parents/a/call?claim=${claim}&name=c&child_queue=http-children`, '1', {
    traceparent,
  });
  t.has(await (await post('queues/http-children/take', '')).json(), { data: 1, traceparent });
});

t.test('a trace context that is invalid or does not fit is left out, and the job is added', async (t) => {
  const queue = kv.queue('left-out');
  for (const traceparent of ['junk', traceparentOf('0'), `${traceparentOf('a')}-more`, traceparentOf('A')]) {
    const { id } = (await (await post('queues/left-out', '1', { traceparent })).json()) as { id: string };
    t.hasStrict(await queue.get(id), { data: 1, traceparent: undefined });
  }
  const { id } = await inSpan('request', () =>
    queue.add('x'.repeat(JOB_DATA_BYTES_MAX - 2), { keepMs: 1e10 }),
  );
  t.hasStrict(await queue.get(id), { state: 'waiting', traceparent: undefined });
});

t.test('a job that is built in the root context starts a trace', async (t) => {
  await inSpan('request', () =>
    kv
      .txn()
      .then(context.with(ROOT_CONTEXT, () => op.enqueue('fresh', 1)))
      .commit(),
  );
  t.strictSame(paths(), ['request', 'request > txn', 'send fresh']);
});

t.test('the methods of a queue have one span each, with their name', async (t) => {
  const queue = newQueue();
  await inSpan('request', () =>
    Promise.allSettled([queue.get('a'), queue.result('a'), queue.signal('a', 'go')]),
  );
  t.strictSame(paths(), [
    'request',
    'request > queue.get',
    'request > queue.result!',
    'request > queue.signal',
  ]);
  t.match(spanNamed('queue.get')?.attributes, { 'server.port': Number });
});

t.test(
  'every span has ended and names the system, also if tracing is turned off during a request',
  async (t) => {
    await inSpan('request', async () => {
      const txn = kv
        .txn()
        .then(op.enqueue('then', 1))
        .else(op.enqueue('else', 1, { id: 'a' }));
      await t.rejects(txn.commit({ signal: AbortSignal.abort() }));
      const read = kv.get('a');
      uninstrument();
      await read;
    });
    t.has(spanNamed('send else')?.attributes, { 'messaging.message.id': 'a', 'error.type': 'KVD_CLOSED' });
    const faulty = started
      .filter(({ instrumentationScope }) => instrumentationScope.name === 'kvd')
      .filter(
        ({ ended, attributes }) =>
          !ended || (attributes['messaging.system'] ?? attributes['db.system.name']) !== 'kvd',
      );
    t.strictSame(
      faulty.map(({ name }) => name),
      [],
    );
  },
);

t.test('nothing is traced or stored once tracing is turned off', async (t) => {
  const queue = newQueue();
  const worker = queue.work((job) => job.step('s', () => 1));
  const { id } = await inSpan('request', () => queue.add(null));
  await queue.result(id);
  await worker.close();
  t.strictSame([paths(), (await queue.get(id))?.traceparent], [['request'], undefined]);
});

for (const hook of ['onStart', 'onEnd'])
  t.test(`a span processor that throws in ${hook}() changes no result`, async (t) => {
    const processor = Object.assign(new SimpleSpanProcessor(exporter), {
      [hook]: () => raise(new Error('broken')),
    });
    t.teardown(instrument({ tracerProvider: new NodeTracerProvider({ spanProcessors: [processor] }) }));
    const queue = newQueue();
    const worker = queue.workflow((job) => job.step('s', ({ attempt }) => attempt));
    t.teardown(() => worker.close());
    t.equal(await queue.result((await queue.add(null)).id), 1);
  });

t.test('a worker warns once if the SDK has no context manager', async (t) => {
  const countWarnings = (): number => warnings.filter((each) => each.includes('no context manager')).length;
  t.equal(countWarnings(), 0, 'not while there was one');
  context.disable();
  t.teardown(instrument());
  const queue = newQueue();
  const worker = queue.work((job) => job.step('s', () => 1));
  t.teardown(() => worker.close());
  for (const data of [1, 2]) await queue.result((await queue.add(data)).id);
  t.equal(countWarnings(), 1);
});
