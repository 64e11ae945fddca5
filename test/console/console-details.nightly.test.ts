/** The console in a real browser offers the choices that a refusal names, and shows neither more nor less than is true. */
import { type Job, PermanentError } from '@kvd/client';
import type { Page } from 'playwright-core';
import t, { type Test } from 'tap';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { NO_BROWSER } from './support/browser.js';
import { openBrowser, openConsole, pageErrors } from './support/console.js';

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
const click = (page: Page, name: string): Promise<void> => button(page, name).click();
const valueField = (page: Page) => page.getByLabel('Value', { exact: true });
const alert = (page: Page, text: string): Promise<void> => page.getByRole('alert').getByText(text).waitFor();

t.test('details of the console', { skip: NO_BROWSER }, async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const address = cluster.address(1);
  const browser = await openBrowser(t);
  const open = async (t: Test, place: string): Promise<Page> => {
    const page = await openConsole(browser, Number(address.split(':')[1]), `#/${place}`);
    page.on('dialog', (dialog) => void dialog.accept());
    t.teardown(() => page.close());
    return page;
  };

  const trips = kv.queue<'fails' | 'waits' | 'compensates'>('trips');
  const keys = new Map<string, string[]>();
  const trip = async (job: Job): Promise<void> => {
    try {
      await job.step('charge', ({ idempotencyKey }) => {
        keys.set(job.id, [...(keys.get(job.id) ?? []), idempotencyKey]);
        if (job.data === 'fails' && keys.get(job.id)?.length === 1) throw new PermanentError('504');
      });
      if (job.data !== 'fails') await job.waitFor('confirmed');
    } finally {
      await job.nonCancelable((job) =>
        job.data === 'compensates' ? job.waitFor('returned') : job.step('audit', () => null),
      );
    }
  };
  const worker = trips.workflow(trip, { onFailed: () => undefined });
  const reaches = (id: string, state: string): Promise<void> =>
    until(async () => (await trips.get(id))?.state === state, `${id} to be ${state}`);

  for (const [choice, keyCount] of [
    ['force', 1],
    ['standing', 1],
    ['undone', 2],
  ] as const)
    await t.test(`a job that has run an audit step is retried with ${choice}`, async (t) => {
      await trips.add('fails', { id: choice });
      await reaches(choice, 'failed');
      const page = await open(t, `jobs?queue=trips&job=${choice}`);
      await click(page, `Retry ${choice}`);
      await alert(page, "or with 'force'");
      await click(page, 'Close the message');
      if (choice === 'force') await click(page, 'Retry with force');
      else {
        await page.getByLabel('First step to run again').selectOption('charge');
        await click(page, 'Retry from there');
        await alert(page, "would repeat 'charge'");
        await click(page, 'Close the message');
        await page.getByLabel('Effect of charge').selectOption(choice);
        await click(page, 'Retry from there');
      }
      await reaches(choice, 'done');
      t.equal(new Set(keys.get(choice)).size, keyCount);
    });

  await t.test('a clean cancellation is no failure, and takes no signal', async (t) => {
    await trips.add('waits', { id: 'clean' });
    await reaches('clean', 'suspended');
    await trips.requestCancel('clean');
    await reaches('clean', 'failed');
    const page = await open(t, 'jobs?queue=trips&job=clean');
    t.equal(await page.locator('.job-state').innerText(), 'canceled');
    t.equal(
      (await page.locator('.has-failed, .job-error').count()) + (await button(page, 'Retry clean').count()),
      0,
    );
    await page.getByLabel('Signal name').fill('confirmed');
    await click(page, 'Send signal');
    await alert(page, 'The signal was not sent');
    t.equal(await kv.count({ prefix: 'kvd/queue/trips/signal/clean/' }), 0);
  });

  await t.test(
    'a job with a compensation due is deleted only with force, and a message can be closed',
    async (t) => {
      await trips.add('compensates', { id: 'due' });
      await reaches('due', 'suspended');
      await trips.requestCancel('due');
      await until(
        async () => (await trips.get('due'))?.waits?.['returned'] !== undefined,
        'the compensation',
      );
      const page = await open(t, 'jobs?queue=trips&job=due');
      await click(page, 'Cancel due');
      await alert(page, 'has a compensation due');
      await page.locator('.action-message:focus').waitFor();
      await page.keyboard.press('Escape');
      await page.getByText('has a compensation due').waitFor({ state: 'detached' });
      await click(page, 'Delete with force due');
      await until(async () => (await trips.get('due')) === undefined, 'the deletion');
    },
  );
  await worker.close();

  await t.test('a schedule and a rate limit are not rounded', async (t) => {
    const reports = kv.queue('reports');
    await reports.schedule('sales', { everyMs: 9_000_000 });
    await reports.setLimit({ jobs: 100, perMs: 150_000 });
    const page = await open(t, 'jobs?queue=reports');
    await t.resolves(page.getByText('every 2 h 30 min,').waitFor());
    await t.resolves(page.getByText('100 jobs per 150 s').waitFor());
  });

  await t.test('a review shows a change of the last newline, or of the spacing of JSON', async (t) => {
    for (const [stored, typed, added] of [
      ['secret\n', 'secret', '+ secret (no newline at the end)\n'],
      ['{\n  "a": 1\n}', '{\n    "a": 1\n}', '+     "a": 1\n'],
    ] as const) {
      await kv.put('spacing', stored);
      const page = await open(t, 'data?at=&key=spacing');
      await click(page, 'Edit');
      await valueField(page).fill(typed);
      await click(page, 'Review changes');
      t.equal(await page.locator('.edit .difference .added').textContent(), added);
    }
  });

  await t.test('the typed text outlasts bytes from another client', async (t) => {
    await kv.put('raced', 'text');
    const page = await open(t, 'data?at=&key=raced');
    await click(page, 'Edit');
    await valueField(page).fill('typed');
    await kv.put('raced', new Uint8Array([0xff, 0]));
    await click(page, 'Compare with the current value');
    await click(page, 'Keep editing');
    t.equal(await valueField(page).inputValue(), 'typed');
    await click(page, 'Review changes');
    await click(page, 'Save');
    await page.getByText('The key was saved.').waitFor();
    t.equal((await kv.get('raced'))?.text(), 'typed');
  });

  await t.test('the focus goes to the name of a new key, and back to the row of a closed one', async (t) => {
    for (const name of ['a', 'b']) await kv.put(`focus/${name}`, '');
    const page = await open(t, 'data?at=focus/');
    await page.getByRole('link', { name: 'New key' }).press('Enter');
    await t.resolves(page.locator('.edit input:focus').waitFor());
    await page.locator('.rows a').last().press('Enter');
    await button(page, 'Edit').press('Escape');
    await page.getByText('Select a key').waitFor();
    await t.resolves(page.locator('.rows li:last-child a:focus').waitFor());
  });

  await kv.put('salaries/ann', '90');
  const tokenOf = async (...words: string[]): Promise<string> =>
    String(jsonLines(await runProgram(kvctlBin, ['-e', address, '-o', 'json', ...words]))[0]?.['token']);
  const reader = await tokenOf('token', 'create', 'reader', '--read', 'public/');
  const admin = await tokenOf('auth', 'enable');
  const logIn = async (page: Page, token: string): Promise<void> => {
    await page.getByLabel('Token', { exact: true }).fill(token);
    await click(page, 'Log in');
    await button(page, 'Log out').waitFor();
  };

  await t.test("the Back button shows nothing of the former user's", async (t) => {
    const page = await open(t, 'data?at=&show=find');
    await logIn(page, admin);
    await page.getByLabel('Words in keys and values').fill('salaries');
    await click(page, 'Search');
    await page.getByRole('link', { name: 'salaries/ann' }).click();
    await button(page, 'Edit').waitFor();
    await click(page, 'Log out');
    await logIn(page, reader);
    for (let entries = 0; entries < 2; entries += 1) {
      t.notMatch(page.url() + (await page.content()), 'salaries');
      await page.evaluate(
        "new Promise((resolve) => { addEventListener('hashchange', () => requestAnimationFrame(resolve)); history.back(); })",
      );
    }
    t.notMatch(page.url() + (await page.content()), 'salaries');
  });

  await t.test('without permission, Jobs and a search show only the refusal', async (t) => {
    const page = await open(t, 'jobs');
    await logIn(page, reader);
    await page.getByText('no permission to read any queue').waitFor();
    t.equal(await page.getByText('There are no queues').count(), 0);
    await runProgram(kvctlBin, ['-e', address, 'token', 'update', 'reader', '--read', 'other/'], {
      env: { KVCTL_TOKEN: admin },
    });
    await page.evaluate("location.hash = '#/data?at=public/&show=find&find=x'");
    await page.locator('.search [role=alert]').waitFor();
    t.notMatch(await page.locator('.search').innerText(), /found|Continue/);
  });

  t.same(
    pageErrors.filter((error) => !/status of 40[0134]/.test(error)),
    [],
    'no error in the console of the browser',
  );
});
