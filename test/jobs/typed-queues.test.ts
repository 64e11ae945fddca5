/** The types of a queue's data and results, and its schema. The compiler checks the types. The client is at a follower. */
import { randomUUID } from 'node:crypto';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { type Job, JsonText, op, type Queue } from '@kvd/client';
import t from 'tap';
import * as v from 'valibot';
import { z } from 'zod';
import { kv, QUIET, warnings } from './workflows/support/workflow-cluster.js';

type Same<A, B> = (<X>() => X extends A ? 1 : 2) extends <X>() => X extends B ? 1 : 2 ? true : false;
const holds = <Check extends true>(): Check | undefined => undefined;

interface Mail {
  readonly to: string;
}
interface Receipt {
  readonly at: Date;
}

export async function typesOf(mails: Queue<Mail, Receipt>, untyped: Queue, job: Job): Promise<Queue> {
  const results = [await mails.result('a'), await job.call('a', mails, { to: 'ann' })] as const;
  holds<Same<(typeof results)[number]['at'], string>>();
  const named: number = await job.call('a', 'mails', 7);
  const claimed = await job.call<number>('a', untyped);
  holds<Same<typeof claimed, typeof named>>();
  // @ts-expect-error: the data has the wrong type
  await job.call('a', mails, { to: 7 });
  // @ts-expect-error: the data has the wrong type
  op.enqueue(mails, { too: 'ann' });
  // @ts-expect-error: the result has the wrong type
  mails.work(() => 'sent');
  // @ts-expect-error: the result has the wrong type
  mails.workflow((own) => own.finishWith('sent').then(() => ({ at: new Date() })));
  mails.work((own) => own.finishWith({ at: new Date() }));
  mails.work((own) => own.release());
  const inferred = kv.queue('a', {
    schema: z.object({ n: z.string().transform(Number), on: z.boolean().default(true) }),
  });
  inferred.work(({ data }) => holds<Same<typeof data, { n: number; on: boolean }>>());
  await inferred.add({ n: '1' });
  // @ts-expect-error: add() takes the schema's input
  await inferred.add({ n: 1 });
  return mails;
}
export const byName = <Name extends string>(name: Name, job: Job, mails: Queue<Mail>): unknown => [
  op.enqueue(name, 1),
  job.call('a', name, 1),
  job.call('a', mails, new JsonText('{}')),
];
export const forward = <Data, Result>(queue: Queue<Data, Result>, job: Job, data: Data): unknown => [
  op.enqueue(queue, data),
  job.call('forward', queue, data),
];

for (const [library, schema] of [
  ['zod', z.object({ lines: z.array(z.object({ sku: z.string() })) })],
  ['valibot', v.object({ lines: v.array(v.object({ sku: v.string() })) })],
] as const)
  t.test(
    `invalid data is refused, or fails its job at once, and the field is named (${library})`,
    async (t) => {
      const queue = kv.queue<{ lines: { sku: string }[] }>(library, { schema });
      const invalid = { lines: [{ sku: 'a' }, { sku: 7 }] } as never;
      const error = { code: 'KVD_BAD_REQUEST', message: /data\.lines\[1\]\.sku: / };
      await t.rejects(queue.add(invalid), error);
      await t.rejects(queue.add(new JsonText(JSON.stringify(invalid)) as never, { group: 'g' }), error);
      await t.rejects(queue.schedule('hourly', { everyMs: 3_600_000 }, invalid), error);
      t.throws(() => op.enqueue(queue, invalid), error);
      const parents = kv.queue(`${library}-parents`);
      const seen: unknown[] = [];
      const workers = [
        parents.workflow((job) => job.call('child', queue, invalid), QUIET),
        queue.work((job) => seen.push(job.data), QUIET),
      ];
      t.teardown(() => Promise.all(workers.map((worker) => worker.close())));
      await t.rejects(parents.result((await parents.add(null)).id), { message: error.message });
      t.strictSame([await queue.schedules(), (await queue.status()).waiting], [[], 0]);

      await kv.queue(library).add(invalid, { id: 'raw', attempts: 5 });
      await t.rejects(queue.result('raw'), { code: 'KVD_JOB_FAILED', message: error.message });
      t.equal((await queue.get('raw'))?.attempt, 1);
      t.strictSame(seen, []);
    },
  );

t.test('every replay gets the same output, with one transformation and one generated default', async (t) => {
  const schema = z.object({
    cents: z.number().transform((euros) => euros * 100),
    at: z.coerce.date(),
    key: z.string().default(() => randomUUID()),
    big: z.coerce.bigint().default(7n),
  });
  const queue = kv.queue('outputs', { schema });
  const seen: z.output<typeof schema>[] = [];
  const handler = (job: Job<unknown, unknown, z.output<typeof schema>>): Promise<void> => {
    seen.push(job.data);
    return job.sleep('rest', 1);
  };
  const worker = queue.workflow(handler, { alwaysReplay: true });
  t.teardown(() => worker.close());
  await queue.result((await queue.add({ cents: 2, at: new Date(5) }, { keepMs: 60_000 })).id);
  const expected = { cents: 200, at: new Date(5), key: seen[0]?.key, big: 7n };
  t.strictSame(seen, [expected, expected]);
  t.notMatch(warnings.join(), /queue 'outputs'/);
});

t.test('a workflow warns once if its schema generates a value that is not stored', async (t) => {
  const key = z
    .string()
    .default(() => randomUUID())
    .transform((id) => `order-${id}`);
  const queue = kv.queue('generated', { schema: z.object({ key, big: z.coerce.bigint().default(7n) }) });
  const worker = queue.workflow((job) => job.data.key);
  t.teardown(() => worker.close());
  for (const id of ['a', 'b']) await queue.result((await queue.add({}, { id })).id);
  t.equal(
    warnings.filter((message) => /queue 'generated'.*other data in every replay/.test(message)).length,
    1,
  );
});

t.test('a schema sees only the values of the caller and its own', async (t) => {
  const seen = new Set<unknown>();
  const language = z.preprocess((text?: string) => {
    seen.add(text);
    return text?.toLowerCase();
  }, z.string().default('en'));
  const queue = kv.queue<object>('own-values', { schema: z.object({ language }) });
  await queue.add({}, { id: 'a' });
  t.strictSame([(await queue.get('a'))?.data, [...seen]], [{ language: 'en' }, [undefined, 'en']]);
});

for (const [name, schema] of Object.entries({
  'throws for its own output': z.object({
    tags: z.preprocess((text?: string) => text?.split(',') ?? ['new'], z.array(z.string())),
  }),
  'notices that a field is missing': z
    .object({ plan: z.string().optional() })
    .transform(({ plan }) => ({ plan: plan ?? 'free', hasChosen: plan !== undefined })),
  'has a default of another type': z.object({ at: z.any().default(new Date(5)) }),
}))
  t.test(`the handler receives the output of a schema that ${name}`, async (t) => {
    const queue = kv.queue<object>('same-output', { schema });
    await queue.add({});
    await kv
      .txn()
      .then(op.enqueue(queue, {}, { id: name }))
      .commit();
    const seen: unknown[] = [];
    const worker = queue.work((job) => seen.push(job.data));
    await queue.result(name);
    await worker.close();
    t.strictSame(seen, [schema.parse({}), schema.parse({})]);
  });

t.test('a generated default is stored beside one that cannot be', async (t) => {
  const key = z.string().default(() => randomUUID());
  const queue = kv.queue('mixed', { schema: z.object({ key, lines: z.array(z.object({ key })) }) });
  await queue.add({ lines: [{}] }, { id: 'a' });
  t.match((await queue.get('a'))?.text(), /^{"lines":\[{}\],"key":"[\w-]{36}"}$/);
});

t.test('a schema leaves the stored data as it was sent', async (t) => {
  const schema = z.object({ n: z.number() }).transform(({ n }) => ({ n, double: 2 * n, extra: undefined }));
  const exact = '{"n":12345678901234567890,"other":1}';
  const queue = kv.queue('exact', { schema });
  await queue.add(new JsonText(exact) as never, { id: 'a' });
  t.equal((await queue.get('a'))?.text(), exact);
  await queue.add({ n: 1 }, { id: 'transformed' });
  t.equal((await queue.get('transformed'))?.text(), '{"n":1}');
  const strict = kv.queue('exact', {
    schema: z.strictObject({ a: z.number() }).transform(({ a }) => ({ b: a })),
  });
  await strict.add({ a: 1 }, { id: 'b' });
  t.equal((await queue.get('b'))?.text(), '{"a":1}');
});

t.test('an asynchronous schema keeps the order of a group, and op.enqueue() refuses it', async (t) => {
  const schema = z.number().refine(async (n) => {
    for (let turn = n; turn < 10; turn += 1) await nextTurn();
    return n !== 3;
  });
  const queue = kv.queue('asynchronous', { schema, group: 'g', keepMs: 60_000 });
  t.throws(() => op.enqueue(queue, 1), { code: 'KVD_BAD_REQUEST', message: /asynchronous/ });
  await Promise.allSettled([1, 2, 3, 4, 5].map((n) => queue.add(n, { id: `${n}` })));
  const seen: number[] = [];
  const worker = queue.work((job) => seen.push(job.data));
  t.teardown(() => worker.close());
  await queue.result('5');
  t.strictSame(seen, [1, 2, 4, 5]);
});

t.test('a replay does not validate the data of a child that has been added', async (t) => {
  let isAccepted = true;
  const children = kv.queue('stricter', { schema: z.null().refine(() => isAccepted) });
  const parents = kv.queue('stricter-parents');
  const workers = [
    parents.workflow((job) => job.call('child', children), { alwaysReplay: true }),
    children.work(() => (isAccepted = false)),
  ];
  t.teardown(() => Promise.all(workers.map((worker) => worker.close())));
  t.equal(await parents.result((await parents.add(null)).id), false);
});

t.test('operations take a queue object, and op.enqueue() applies its default options', async (t) => {
  const queue = kv.queue<Mail>('objects', { group: 'g' });
  await kv
    .txn()
    .then(op.enqueue(queue, { to: 'ann' }, { id: 'a', delayMs: 60_000 }), op.signal(queue, 'a', 'go'))
    .commit();
  t.equal((await queue.get('a'))?.group, 'g');
  for (const build of [op.cancel, op.complete, op.fail, op.release, op.retry, op.runNow, op.requestCancel])
    t.strictSame(build(queue, 'a'), build('objects', 'a'));
  for (const invalid of [{}, null, 7])
    t.throws(() => op.enqueue(invalid as never, 1 as never), { code: 'KVD_BAD_REQUEST' });
  t.throws(() => kv.queue('a', { schema: { type: 'object' } as never }), { message: /Standard Schema/ });
});
