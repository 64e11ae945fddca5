/** The Jobs view of the console in a real browser, which is connected to a follower. */
import { connect, op, PermanentError } from '@kvd/client';
import type { Locator, Page } from 'playwright-core';
import t from 'tap';
import { faultsOf } from '../console/support/accessibility.js';
import { NO_BROWSER } from '../console/support/browser.js';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { openBrowser, openConsole, pageErrors } from '../console/support/console.js';

const DAY_MS = 24 * 3_600_000;
const ORDER = 'eu/17 <b>%2F?#&=+é';
const ORDER_PAGE = `jobs?queue=orders&job=${encodeURIComponent(ORDER)}`;

const portOf = (address: string): number => Number(address.split(':')[1]);
const open = (page: Page, place: string) => page.evaluate(`location.hash = ${JSON.stringify(`#/${place}`)}`);
const press = (page: Page, name: string) => page.getByRole('button', { name, exact: true }).click();
const entriesOf = (page: Page, name: string): Locator =>
  page.getByRole('region', { name }).getByRole('listitem');

/** Takes the next job of a queue over HTTP. Returns a function that sends a request for it, as its worker. */
async function take(address: string, queue: string) {
  const url = `http://${address}/v1/queues/${queue}`;
  const taken = await fetch(`${url}/take?wait_ms=30000&ttl_ms=300000`, { method: 'POST' });
  const { id, claim } = (await taken.json()) as { readonly id: string; readonly claim: string };
  return async (action: string, query: Record<string, string> = {}, body = ''): Promise<void> => {
    const parameters = new URLSearchParams({ claim, ...query });
    const response = await fetch(`${url}/${encodeURIComponent(id)}/${action}?${parameters}`, {
      method: 'POST',
      body,
    });
    if (!response.ok) throw new Error(`${action}: ${await response.text()}`);
  };
}

/** Removes the browser's reports of responses with these statuses from `pageErrors`. */
function expectStatus(...statuses: readonly number[]): void {
  const isExpected = (error: string): boolean =>
    statuses.some((status) => error.includes(`status of ${status}`));
  pageErrors.push(...pageErrors.splice(0).filter((error) => !isExpected(error)));
}

t.test('the Jobs view', { skip: NO_BROWSER }, async (t) => {
  const [cluster, browser] = await Promise.all([startCluster({ replicas: 2 }), openBrowser(t)]);
  t.teardown(() => cluster.close());
  const leader = await cluster.leader();
  const address = cluster.address(3 - leader);
  const kv = await connect({ endpoints: [address] });
  t.teardown(() => kv.close());

  await kv
    .txn()
    .then(op.enqueue('orders', { apples: 12 }, { id: ORDER, group: 'ann' }))
    .commit();
  await kv
    .txn()
    .then(op.enqueue('orders', null, { id: 'eu/18', group: 'ann' }))
    .commit();
  const order = await take(address, 'orders');
  await order('step', { name: 'reserve' }, '12345678901234567891');
  await order(
    'call',
    { name: 'charge', child_queue: 'payments', child_id: 'eu/pay', keep_ms: String(DAY_MS) },
    '480',
  );
  await order('step', { name: 'pack' });
  await order('wait', { name: 'rest', timeout_ms: String(DAY_MS) });
  await order('wait', { name: 'delivery', signal: 'at/door', timeout_ms: String(14 * DAY_MS) });
  await order('suspend');

  const page = await openConsole(browser, portOf(address), '#/jobs?queue=orders&state=suspended');
  page.on('dialog', (dialog) => void dialog.accept());
  await (await browser.newCDPSession(page)).send('Emulation.setTimezoneOverride', {
    timezoneId: 'Asia/Tokyo',
  });
  const timeline = entriesOf(page, 'Timeline');

  await t.test('a link opens the queue, and the keyboard leads to a timeline', async (t) => {
    await page.locator('[aria-current=page]', { hasText: 'Jobs' }).waitFor();
    await page.getByRole('link', { name: 'suspended 1' }).waitFor();
    await page.getByRole('link', { name: 'waiting 1' }).waitFor();
    await page.getByRole('list', { name: 'Jobs' }).getByText('group ann').waitFor();
    await page.getByRole('link', { name: ORDER }).press('Enter');
    await page.locator('h1:focus', { hasText: `Job ${ORDER}` }).waitFor();
    await timeline.nth(4).waitFor();
    t.match(await timeline.allInnerTexts(), [
      /GMT\+9\s+Step reserve\s+result\s+12345678901234567891/,
      /Step pack/,
      /Call charge, child job eu\/pay in payments\s+pending/,
      /Sleep rest\s+pending, ends .*GMT\+9/,
      /Wait delivery for the signal at\/door\s+pending, times out/,
    ]);
  });

  await t.test('a sleep is ended, and signals are sent and received', async (t) => {
    await page.getByRole('button', { name: 'Run now' }).press('Enter');
    await timeline.nth(2).getByText('ended').waitFor();
    await page.locator(':focus', { hasText: 'is due now' }).waitFor();
    const send = async (name: string, data: string): Promise<void> => {
      await page.getByLabel('Signal name').fill(name);
      await page.getByLabel('Data, as JSON').fill(data);
      await page.keyboard.press('Enter');
    };
    await send('early+é', '{by: post}');
    await page.getByRole('alert').getByText('its data is not valid JSON').waitFor();
    await send('early+é', '{"by":"post"}');
    const signals = entriesOf(page, 'Signals not yet received');
    await signals.waitFor();
    t.equal(await page.locator('datalist option').getAttribute('value'), 'at/door');
    await send('at/door', '"signed"');
    await timeline.nth(3).getByText('received').waitFor();
    t.match(await timeline.nth(3).innerText(), /data\s+signed/);
    t.match((await signals.allInnerTexts()).join('|'), /^[^|]*Signal early\+é\s+data\s+\{"by":"post"\}$/);
  });

  await t.test('parent and child link to each other, also after the child has ended', async () => {
    await timeline.getByRole('link', { name: 'eu/pay' }).click();
    const summary = page.getByRole('region', { name: 'Summary' });
    await summary.getByRole('link', { name: ORDER }).waitFor();
    await (await take(address, 'payments'))('finish', {}, '"R-1"');
    await page.reload();
    await summary.getByText('done', { exact: true }).waitFor();
    await summary.getByRole('link', { name: ORDER }).click();
    await timeline.nth(4).getByText('R-1').waitFor();
  });

  await t.test('jobs are found by the beginning of their id, and limits are changed', async (t) => {
    await page.getByRole('link', { name: 'All queues' }).click();
    await page.getByLabel('Job id').fill('eu/');
    await page.keyboard.press('Enter');
    await page.getByText('3 jobs found').waitFor();
    await page.getByRole('link', { name: 'eu/18' }).click();
    await page.getByRole('link', { name: 'orders' }).click();
    await page.getByText('Change the concurrency limits').click();
    await page.getByLabel('Total').fill('50');
    await page.keyboard.press('Enter');
    await page.getByText('Concurrency: 50 in total, 1 per group').waitFor();
    t.equal((await kv.get('kvd/queue/orders/concurrency'))?.text(), '{"total":50,"perGroup":1}');
    await page.getByLabel('Job id').fill('eu/');
    await page.keyboard.press('Enter');
    await page.getByText('2 jobs found').waitFor();
    await open(page, 'jobs?queue=orders&job=eu/1');
    await page.getByText('This job does not exist').waitFor();
  });

  await t.test('malformed, large and numerous records do not hide the others', async (t) => {
    const deep = '['.repeat(200_000) + ']'.repeat(200_000);
    await kv.queue('odd').add(null, { id: 'a' });
    await kv.queue('odd').add(null, { id: '.', delayMs: DAY_MS });
    const put = (key: string, value: string | Uint8Array) => op.put(`kvd/queue/odd/${key}`, value);
    const numberOf = (i: number): string => String(i).padStart(5, '0');
    await kv
      .txn()
      .then(
        ...Array.from({ length: 52 }, (_, i) =>
          put(`step/a/${numberOf(i + 1)}`, `{"name":"s${i}","result":${i}}`),
        ),
        put('step/a/00053', `{"name":"deep","result":${deep}}`),
        put('step/a/00054', new Uint8Array([255])),
        put('signal/a/go/1', new Uint8Array([255])),
        put('wait/a/far', `{"sinceMs":1,"untilMs":${Number.MAX_SAFE_INTEGER},"child":7}`),
      )
      .commit();
    await open(page, 'jobs?queue=odd&job=a');
    await page.getByText('Malformed record').waitFor();
    await timeline.getByText('[[[[').click();
    await page.getByText('Not shown: 300,000 more characters').waitFor();
    await press(page, 'Show earlier entries (4 more)');
    await timeline.nth(53).waitFor();
    t.match(await timeline.first().innerText(), /Step s0/);

    await open(page, 'jobs?queue=odd&state=delayed');
    await press(page, 'Run now .');
    await page.getByRole('alert').getByText('Use kvctl instead').waitFor();
  });

  await t.test('a workflow is asked to cancel, and is retried from a step', async (t) => {
    const trips = kv.queue('trips');
    const worker = trips.workflow(
      async (job) => {
        await job.step('reserve', ({ attempt }) => (attempt < 2 ? Promise.reject(new Error('busy')) : 7), {
          backoffMs: 1,
        });
        await job.step('insure', () => Promise.reject(new PermanentError('no cover'))).catch(() => undefined);
        try {
          if (job.data === 'saga')
            await job.step('charge', () => Promise.reject(new PermanentError('declined')));
          await job.waitFor('confirmed');
        } catch (error) {
          await job.step('release', () => undefined, { cancelable: false, undoes: ['reserve', 'insure'] });
          throw error;
        }
      },
      { onFailed: () => undefined },
    );
    t.teardown(() => worker.close());
    await trips.add(null, { id: 't' });
    await open(page, 'jobs?queue=trips&job=t');
    await timeline.getByText('Wait confirmed').waitFor();
    await press(page, 'Request cancel t');
    await timeline.getByText('Step release').waitFor();
    await page.getByRole('button', { name: 'Retry from there' }).waitFor();
    const entries = await timeline.allInnerTexts();
    t.equal(entries.length, 4);
    t.match(entries, [
      /Step reserve\s+attempt 2: done\s+result\s+7/,
      /Step insure\s+failed\s+error\s+PermanentError: no cover/,
      /Cancellation requested/,
      /Step release/,
    ]);
    t.same(await faultsOf(page, false), []);
    await trips.add('saga', { id: 'u' });
    await trips.result('u').catch(() => undefined);
    await open(page, 'jobs?queue=trips&state=failed');
    await page.getByRole('link', { name: 'u', exact: true }).waitFor();
    t.equal(await page.getByRole('link', { name: 't', exact: true }).count(), 0);
    await page.getByRole('link', { name: 'canceled 1' }).waitFor();
    await press(page, 'Retry all');
    await page.getByRole('alert').getByText('Retried 0 jobs, and refused 1').waitFor();
    await open(page, 'jobs?queue=trips&job=t');
    await page.getByLabel('First step to run again').selectOption('reserve');
    await page.getByLabel('Revoke the cancellation').check();
    await press(page, 'Retry from there');
    await timeline.getByText('Wait confirmed').waitFor();
    for (const id of ['t', 'u']) await trips.cancel(id);
  });

  await t.test('a queue shows its workers, and a failed workflow the attempts of its step', async (t) => {
    const bills = kv.queue('bills');
    await bills.add(null, { id: 'b' });
    await open(page, 'jobs');
    const row = page.getByRole('listitem').filter({ hasText: 'bills' });
    await row.locator('.warning', { hasText: '0 workers' }).waitFor();
    const worker = bills.workflow(
      async (job) => {
        try {
          await job.step('charge', () => Promise.reject(new Error('declined')), {
            attempts: 5,
            backoffMs: 1,
          });
        } finally {
          await job.step('notify', () => undefined);
        }
      },
      { onFailed: () => undefined },
    );
    t.teardown(() => worker.close());
    await row.getByText('1 worker', { exact: true }).waitFor();
    await open(page, 'jobs?queue=bills&state=failed');
    const attempts = 'step charge failed after 5 attempts';
    await page.getByRole('list', { name: 'Jobs' }).getByText(attempts).waitFor();
    await page.getByText('1 worker', { exact: true }).waitFor();
    await worker.close();
    await page.getByText('0 workers').waitFor();
    await open(page, 'jobs?queue=bills&job=b');
    await page.getByRole('region', { name: 'Summary' }).getByText(attempts).waitFor();
  });

  await t.test('the pages are accessible, and fit a narrow screen', async (t) => {
    await page.setViewportSize({ width: 375, height: 800 });
    for (const [place, text] of [
      ['jobs', '1 delayed'],
      [ORDER_PAGE, 'Signal early'],
    ] as const) {
      await open(page, place);
      await page.getByText(text).waitFor();
      for (const colorScheme of ['light', 'dark'] as const) {
        await page.emulateMedia({ colorScheme });
        t.same(await faultsOf(page, colorScheme === 'dark'), [], `${place}, ${colorScheme}`);
      }
      t.equal(await page.evaluate('document.documentElement.scrollWidth'), 375, place);
    }
  });

  await t.test('a step whose revision was compacted has no time', async () => {
    await kv.compact((await kv.put('later', '')).revision);
    await page.reload();
    await timeline.first().getByText('time unknown').waitFor();
    await open(page, 'jobs?queue=payments&job=eu/pay');
    await page.getByRole('region', { name: 'Summary' }).getByText('R-1').waitFor();
    expectStatus(410);
  });

  await t.test('a token sees the queues that it may read, and changes those that it may write', async (t) => {
    const createToken = async (KVCTL_TOKEN: string, ...words: string[]): Promise<string> => {
      const output = await runProgram(kvctlBin, ['-e', address, '-o', 'json', ...words], {
        env: { KVCTL_TOKEN },
      });
      return String(jsonLines(output)[0]?.['token']);
    };
    const admin = await createToken('', 'auth', 'enable');
    const permissions = ['--read', 'kvd/queue/orders/', '--write', 'kvd/queue/odd/'];
    const token = await createToken(admin, 'token', 'create', 'ann', ...permissions);
    await open(page, 'jobs');
    await page.reload();
    await page.getByLabel('Token').fill(token);
    await page.keyboard.press('Enter');
    const queues = page.getByRole('list', { name: 'Queues' }).getByRole('link');
    await queues.first().waitFor();
    t.same(await queues.allInnerTexts(), ['odd', 'orders']);
    await open(page, 'jobs?queue=payments');
    await page.getByText('no permission to read kvd/queue/payments/').waitFor();
    await open(page, 'jobs?queue=odd');
    await press(page, 'Cancel a');
    await page.getByText('No waiting jobs').waitFor();
    await open(page, ORDER_PAGE);
    await timeline.nth(4).waitFor();
    t.equal(await page.getByRole('button', { name: /^(Cancel|Send signal)/ }).count(), 0);
    // The page was open, without a token, when authentication was enabled.
    expectStatus(401, 410);
  });

  await t.test('without a quorum, a job is shown as the replica last knew it', async () => {
    await cluster.kill(leader);
    await page.getByText('This data may be stale').waitFor();
    await open(page, 'jobs?queue=orders&job=eu/18');
    await page.getByRole('heading', { name: 'Job eu/18' }).waitFor();
    await page.getByRole('region', { name: 'Summary' }).getByText('group ann').waitFor();
    await page.close();
  });
  t.same(pageErrors, [], 'no error in the console of the browser');
});
