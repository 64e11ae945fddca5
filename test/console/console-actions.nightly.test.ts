/** The console in a real browser does what it has shown, and does it once, whatever other clients and the network do. */
import { connect, op } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import type { Page, Route } from 'playwright-core';
import t, { type Test } from 'tap';
import { jsonLines, kvctlBin, localClusterDirectory, runProgram } from '../support/cluster.js';
import { NO_BROWSER } from './support/browser.js';
import { openBrowser, openConsole, pageErrors } from './support/console.js';

const click = (page: Page, name: string): Promise<void> =>
  page.getByRole('button', { name, exact: true }).click();
const alerted = (page: Page, text: string | RegExp): Promise<void> =>
  page.getByRole('alert').getByText(text).waitFor();

/** Hands the page's next write to `handle`. */
async function onNextWrite(page: Page, handle: (route: Route) => Promise<void>): Promise<void> {
  let isHandled = false;
  await page.route('**/v1/**', (route) => {
    if (isHandled || route.request().method() === 'GET') return route.fallback();
    isHandled = true;
    return handle(route);
  });
}

/** Makes a change after the user has decided, and before the page's next write arrives. */
function overtakeNextWrite(page: Page, change: () => Promise<unknown>): Promise<void> {
  return onNextWrite(page, async (route) => {
    await change();
    await route.continue();
  });
}

function loseNextResponse(page: Page): Promise<void> {
  return onNextWrite(page, async (route) => {
    await route.fetch();
    await route.abort('connectionreset');
  });
}

t.test('actions in the console', { skip: NO_BROWSER }, async (t) => {
  const dir = localClusterDirectory(t);
  const [port = 0] = await freePorts(1);
  const address = `127.0.0.1:${port}`;
  const up = await runProgram(kvctlBin, [
    'cluster',
    '--dir',
    dir,
    'up',
    '--replicas',
    '1',
    '--port',
    String(port),
  ]);
  t.equal(up.code, 0, up.stderr);
  const kv = await connect({ endpoints: [address] });
  t.teardown(() => kv.close());
  const browser = await openBrowser(t);

  /** The page accepts every question. */
  const open = async (t: Test, place: string): Promise<Page> => {
    const page = await openConsole(browser, port, `#/${place}`);
    page.on('dialog', (dialog) => void dialog.accept());
    t.teardown(() => page.close());
    return page;
  };
  /** Runs the next job of the queue, as a worker does over HTTP. */
  const runJob = async (queue: string, end: 'finish' | 'fail'): Promise<void> => {
    const url = `http://${address}/v1/queues/${queue}`;
    const taken = await fetch(`${url}/take?wait_ms=30000`, { method: 'POST' });
    const { id, claim } = (await taken.json()) as { readonly id: string; readonly claim: string };
    const ended = await fetch(`${url}/${id}/${end}?claim=${claim}`, { method: 'POST', body: '"outcome"' });
    if (!ended.ok) throw new Error(await ended.text());
  };

  await t.test('an edit that conflicts with an insertion is left to the user', async (t) => {
    const record = (on: boolean): object => ({ kind: 'flag', on, scope: 'all' });
    await kv.put('flags', JSON.stringify([record(false)]));
    const page = await open(t, 'data?at=&key=flags');
    await click(page, 'Edit');
    const field = page.getByLabel('Value', { exact: true });
    await field.fill(JSON.stringify([record(true)], null, 2));
    const theirs = JSON.stringify([record(false), record(false)]);
    await kv.put('flags', theirs);
    await alerted(page, 'Another client changed the key');
    t.same(await page.locator('.three-way h3').allTextContents(), ['Original', 'Theirs', 'Yours']);
    t.equal(await page.getByRole('button', { name: 'Merge' }).count(), 0);
    const resolved = JSON.stringify([record(false), record(true)]);
    await field.fill(resolved);
    await click(page, 'Compare with the current value');
    await page.getByText(/^\+ +"on": true/).waitFor();
    t.equal((await kv.get('flags'))?.text(), theirs);
    await click(page, 'Save');
    await page.getByText('The key was saved.').waitFor();
    t.equal((await kv.get('flags'))?.text(), resolved);
  });

  await t.test('an action on a job that has changed is refused', async (t) => {
    const queue = kv.queue('raced');
    const stateOf = async (id: string): Promise<string | undefined> => (await queue.get(id))?.state;
    await queue.add(1, { id: 'a', keepMs: 3_600_000 });
    const page = await open(t, 'jobs?queue=raced');
    await overtakeNextWrite(page, () => runJob('raced', 'finish'));
    await click(page, 'Cancel a');
    await alerted(page, "job 'a' has changed");
    t.equal(await queue.result('a'), 'outcome', 'Cancel leaves a result');

    await queue.add(2, { id: 'b', attempts: 1 });
    await runJob('raced', 'fail');
    await page.getByRole('link', { name: 'failed 1' }).click();
    await overtakeNextWrite(page, () => queue.retry('b'));
    await click(page, 'Drop b');
    await alerted(page, "there is no failed job 'b'");
    t.equal(await stateOf('b'), 'waiting', 'Drop leaves a job that was retried');

    await runJob('raced', 'fail');
    await page.getByRole('link', { name: 'b', exact: true }).click();
    await page.getByRole('heading', { name: 'Job b' }).waitFor();
    await overtakeNextWrite(page, () => queue.retry('b').then(() => runJob('raced', 'fail')));
    await click(page, 'Retry b');
    await alerted(page, "job 'b' has changed");
    t.equal(await stateOf('b'), 'failed', 'Retry leaves a failure that nobody has seen');

    await page.goto(`http://${address}/#/jobs?queue=raced&state=failed`);
    await overtakeNextWrite(page, () =>
      queue.add(3, { id: 'c', attempts: 1 }).then(() => runJob('raced', 'fail')),
    );
    await click(page, 'Retry all');
    await page.getByText('will be retried').waitFor();
    t.same([await stateOf('b'), await stateOf('c')], ['waiting', 'failed'], 'and so does Retry all');

    const addDelayed = () => queue.add(4, { id: 'd', delayMs: 3_600_000 });
    await addDelayed();
    for (const action of ['Cancel d', 'Request cancel d', 'Run now d', 'Send signal']) {
      const jobPage = await open(t, 'jobs?queue=raced&job=d');
      await jobPage.getByLabel('Signal name').fill('go');
      await overtakeNextWrite(jobPage, () => queue.cancel('d').then(addDelayed));
      await click(jobPage, action);
      await alerted(jobPage, "job 'd' has changed");
      t.equal(await stateOf('d'), 'delayed', `${action} leaves another job with the same id`);
      await jobPage.close();
    }
  });

  await t.test('a schedule or a limit that has changed is not overwritten', async (t) => {
    const queue = kv.queue('settings');
    await queue.schedule('daily', { everyMs: 86_400_000 }, 'old');
    const page = await open(t, 'jobs?queue=settings');
    await overtakeNextWrite(page, () => queue.schedule('daily', { everyMs: 86_400_000 }, 'new'));
    await click(page, 'Delete schedule daily');
    await alerted(page, "schedule 'daily' has changed");
    t.equal((await queue.schedules()).length, 1);

    await page.getByText('Change the concurrency limits').click();
    await page.getByLabel('Total').fill('5');
    await kv.put('kvd/queue/settings/concurrency', '{"total":null,"perGroup":3}');
    await page.getByText('3 per group').waitFor();
    await click(page, 'Save');
    await alerted(page, 'the concurrency setting has changed');
    await page.getByLabel('Total').fill('5');
    await click(page, 'Save');
    await page.getByText('Concurrency: 5 in total, 3 per group').waitFor();
  });

  await t.test('a click that is repeated after a lost response writes once', async (t) => {
    const clickTwice = async (page: Page, name: string, meanwhile: string | RegExp): Promise<void> => {
      await loseNextResponse(page);
      await click(page, name);
      await alerted(page, 'The change may have been made');
      await page.getByText(meanwhile).first().waitFor();
      await click(page, name);
    };
    await kv.queue('lost').add(null, { id: 'a' });
    const jobPage = await open(t, 'jobs?queue=lost&job=a');
    await jobPage.getByLabel('Signal name').fill('paid');
    await clickTwice(jobPage, 'Send signal', 'Signal paid');
    await jobPage.getByText('The signal paid was sent.').waitFor();
    const signals = { prefix: 'kvd/queue/lost/signal/' };
    t.equal(await kv.count(signals), 1);
    await jobPage.getByLabel('Signal name').fill('paid');
    await click(jobPage, 'Send signal');
    await jobPage.getByText('Signal paid', { exact: true }).nth(1).waitFor();
    t.equal(await kv.count(signals), 2, 'a signal that is meant again is sent again');

    await kv.put('once', 'old');
    const page = await open(t, 'data?at=&key=once');
    await click(page, 'Edit');
    await page.getByLabel('Value', { exact: true }).fill('new');
    await click(page, 'Review changes');
    await clickTwice(page, 'Save', 'written 2 times');
    await page.getByText('The key was saved.').waitFor();
    t.equal((await kv.get('once'))?.version, 2);

    await page.locator('.revisions > li').nth(1).waitFor();
    await page.getByRole('button', { name: 'Restore to before this change' }).first().click();
    await page.getByText('1 key put').waitFor();
    await clickTwice(page, 'Restore', 'written 3 times');
    await page.getByText('Done: 1 key put').waitFor();
    t.equal((await kv.get('once'))?.version, 3);

    await click(page, 'Edit');
    await clickTwice(page, 'Delete the key', 'This key does not exist');
    await page.getByText('The key was deleted.').waitFor();
  });

  await t.test('the clients of a lock are listed in order, and no list ends without a notice', async (t) => {
    const addLocks = async (from: number, count: number): Promise<void> => {
      for (let i = from; i < from + count; i += 525) {
        const puts = Array.from({ length: 525 }, (_, j) => op.put(`kvd/lock/idle-${i + j}/1`, 'somebody'));
        await kv
          .txn()
          .then(...puts)
          .commit();
      }
    };
    await addLocks(0, 1_050);
    // The order of the keys is not that of the queue.
    for (const [lease, client] of [
      ['2', 'ann'],
      ['3', 'bob'],
      ['1', 'eve'],
    ] as const)
      await kv.put(`kvd/lock/wanted/${lease}`, client);
    const page = await open(t, 'coordination');
    const locks = page.getByRole('region', { name: 'Locks' });
    const clients = locks.getByRole('list', { name: 'Clients of wanted' }).getByRole('listitem');
    await locks.getByText('Showing the first 100 of 1,051.').waitFor();
    t.match(await clients.allInnerTexts(), [/^Holder: ann/, /^Waiter 1: bob/, /^Waiter 2: eve/]);
    if (process.env['KVD_TEST_PICTURE'])
      await page.screenshot({ path: `${process.env['KVD_TEST_PICTURE']}.locks.png` });

    await addLocks(1_050, 4_200);
    await locks.getByText('This list is incomplete').waitFor();
    await page.getByLabel('Filter by name').fill('anted');
    await locks.getByText('No names begin with anted.').waitFor();
    await page.getByLabel('Filter by name').fill('want');
    await locks.getByText('ann holds it, 2 others waiting').waitFor();
    await page.getByLabel('Filter by name').fill('');
    await click(page, 'Read more keys');
    await locks.getByText('Showing the first 100 of 5,251.').waitFor();
    await kv.delete({ prefix: 'kvd/lock/' });
  });

  await t.test('the filter says what it has not found, and opens a key by its name', async (t) => {
    for (const key of ['users/user-3777', 'users/user-37770', 'other/key']) await kv.put(key, 'value');
    const page = await open(t, 'data?at=users/');
    const filter = page.getByLabel('Filter keys by prefix');
    await filter.fill('3777');
    await page.getByText('No keys begin with 3777').waitFor();
    for (const [typed = '', key = ''] of [
      ['user-3777', 'users/user-3777'],
      ['users/user-37770', 'users/user-37770'],
      ['other/key', 'other/key'],
    ]) {
      await filter.fill(typed);
      await filter.press('Enter');
      await page.getByRole('heading', { name: key, exact: true }).waitFor();
      await page.locator('.rows a[aria-current]').waitFor();
    }
    t.match(page.url(), /at=other\/&key=other\/key$/);

    await filter.fill('users');
    await filter.press('Enter');
    await page.waitForURL(/at=users\/$/);
  });

  await t.test('long names stay in their rows, and show what tells them apart', async (t) => {
    const names = [55, 55, 55, 120, 120].map((length, i) =>
      `-${i}`.padStart(length, 'tenant-europe-invoice-'),
    );
    for (const name of names) await kv.put(`long/${name}`, JSON.stringify({ text: 'x'.repeat(2_000) }));
    const page = await open(t, 'data?at=long/');
    await page.setViewportSize({ width: 1_280, height: 720 });
    await page.locator('.rows small', { hasText: 'json' }).first().waitFor({ state: 'attached' });
    if (process.env['KVD_TEST_PICTURE'])
      await page.screenshot({ path: `${process.env['KVD_TEST_PICTURE']}.rows.png` });
    const rows = await page.evaluate(`[...document.querySelectorAll('.rows a')].map((row) => {
      const box = row.querySelector('.name').getBoundingClientRect();
      const text = row.querySelector('bdi').getBoundingClientRect();
      return {
        length: row.querySelector('bdi').textContent.length,
        fits: [...row.children].every((part) => part.offsetHeight <= row.offsetHeight),
        showsStart: text.left >= box.left - 1,
        showsEnd: text.right <= box.right + 1,
      };
    }).sort((a, b) => a.length - b.length)`);
    t.same(
      rows,
      names.map(({ length }) => ({ length, fits: true, showsStart: length === 55, showsEnd: true })),
    );
  });

  await t.test('a search is run again, and a deletion is confirmed', async (t) => {
    await kv.put('found/a', 'needle');
    const page = await open(t, 'data?at=found/&show=find&find=needle');
    await page.getByText('1 key found').waitFor();
    await kv.put('found/b', 'needle');
    await click(page, 'Search');
    await page.getByText('2 keys found').waitFor();

    await page.getByRole('link', { name: 'found/a' }).click();
    await click(page, 'Edit');
    const questions: string[] = [];
    page.removeAllListeners('dialog').on('dialog', (dialog) => {
      questions.push(dialog.message());
      void (questions.length === 1 ? dialog.dismiss() : dialog.accept());
    });
    await click(page, 'Delete the key');
    t.ok(await kv.get('found/a'), 'the user has said no');
    await click(page, 'Delete the key');
    await page.getByText('The key was deleted.').waitFor();
    t.same(questions, ['Delete the key found/a?', 'Delete the key found/a?']);
    t.equal(await kv.get('found/a'), undefined);
  });

  await t.test('nothing of a former user remains', async (t) => {
    await kv.put('shared/note', 'public');
    const kvctl = async (token: string, ...words: string[]): Promise<string> => {
      const run = await runProgram(kvctlBin, ['-e', address, '-o', 'json', ...words], {
        env: { KVCTL_TOKEN: token },
      });
      return String(jsonLines(run)[0]?.['token']);
    };
    const admin = await kvctl('', 'auth', 'enable');
    const guest = await kvctl(admin, 'token', 'create', 'guest', '--write', 'shared/');
    const deputy = await kvctl(admin, 'token', 'create', 'deputy', '--admin');
    const departures = {
      'a logout': [admin, (page: Page) => click(page, 'Log out')],
      'a revocation': [deputy, () => kvctl(admin, 'token', 'revoke', 'deputy')],
    } as const;
    for (const [how, [token, depart]] of Object.entries(departures)) {
      const page = await open(t, 'cluster');
      const logIn = async (secret: string): Promise<void> => {
        await page.getByLabel('Token', { exact: true }).fill(secret);
        await click(page, 'Log in');
        await page.getByRole('button', { name: 'Log out' }).waitFor();
      };
      const drills = page.getByRole('region', { name: 'Drills' });
      await logIn(token);
      await drills.waitFor();
      await page.goto(`http://${address}/#/data?at=shared/&key=shared/note`);
      await click(page, 'Edit');
      await page.getByLabel('Value', { exact: true }).fill('a secret draft');
      await click(page, 'Review changes');
      await page.getByText('+ a secret draft').waitFor();
      await depart(page);
      await logIn(guest);
      t.notMatch(page.url(), 'note', `no name of a key after ${how}`);
      await page.goto(`http://${address}/#/data?at=shared/&key=shared/note`);
      await click(page, 'Edit');
      t.equal(
        await page.getByLabel('Value', { exact: true }).inputValue(),
        'public',
        `no draft after ${how}`,
      );
      await page.getByRole('link', { name: 'Cluster' }).click();
      await page.getByText('Your token shows details only for the replica').waitFor();
      const adminControls = drills.or(page.getByRole('button', { name: /^(Kill|Pause)/ }));
      t.equal(await adminControls.count(), 0, `no controls of an admin after ${how}`);
    }
  });

  t.same(
    pageErrors.filter((error) => !/status of 40[1349]/.test(error)),
    [],
    'no error in the console of the browser',
  );
});
