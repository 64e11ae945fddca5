/** The workflow of the enrollment example, which takes weeks, runs on a cluster with a manual clock. */
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import type { KvdClient } from '@kvd/client';
import { startCluster } from '@kvd/test';
import t from 'tap';
import { root } from '../../support/cluster.js';

interface Example {
  readonly DAY: number;
  readonly startEnrollment: (
    kv: KvdClient,
    mail: (to: string, subject: string) => Promise<void>,
  ) => (patient: string, event: object) => Promise<unknown>;
}

const example = pathToFileURL(path.join(root, 'packages/sdk/client/examples/enrollment.mjs'));
const { DAY, startEnrollment } = (await import(example.href)) as Example;

t.test('patients have 14 days to sign, and are reminded 7 days after they did', async (t) => {
  const cluster = await startCluster({ manualClock: true, timeoutMs: 60_000 });
  const kv = await cluster.connect({ timeoutMs: 60_000 });
  t.teardown(async () => {
    await kv.close();
    await cluster.stop();
  });
  const advance = (ms: number): Promise<void> => cluster.advance(ms, { handlerWaitMs: 60_000 });
  const startMs = await kv.now();
  const mails: string[] = [];
  const submit = startEnrollment(kv, async (to, subject) => {
    mails.push(`day ${((await kv.now()) - startMs) / DAY}, ${to}: ${subject}`);
  });
  const workflows = kv.queue('enroll');

  for (const patient of ['prompt', 'slow', 'silent', 'withdrawn'])
    await submit(patient, { type: 'registered', email: patient });
  await submit('prompt', { type: 'signed', by: 'post' });
  await advance(13 * DAY);
  await submit('slow', { type: 'signed', by: 'post' });
  await submit('withdrawn', { type: 'withdrawn' });
  await advance(DAY - 1);
  t.match(await workflows.get('silent'), { state: 'suspended' });
  await advance(1);
  t.match(await workflows.get('silent'), { state: 'failed', error: /no consent/ });
  await submit('silent', { type: 'signed', by: 'post' });
  await advance(14 * DAY);

  t.same(mails.sort(), [
    'day 0, prompt: Please sign the consent form',
    'day 0, silent: Please sign the consent form',
    'day 0, slow: Please sign the consent form',
    'day 0, withdrawn: Please sign the consent form',
    'day 20, slow: Your first visit is due',
    'day 7, prompt: Your first visit is due',
  ]);
  t.equal((await kv.get('enrolled'))?.text(), '2');
  t.match((await kv.get('arm/slow'))?.text(), /^(treatment|placebo)$/);
  t.equal(await workflows.get('withdrawn'), undefined);
});
