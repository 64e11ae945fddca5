/** The console in a real browser changes only what the user means, and says truthfully what has happened. */
import { op } from '@kvd/client';
import type { Page } from 'playwright-core';
import t, { type Test } from 'tap';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { NO_BROWSER } from './support/browser.js';
import { openBrowser, openConsole, pageErrors } from './support/console.js';

const QUIET = { onFailed: () => undefined };

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
const click = (page: Page, name: string): Promise<void> => button(page, name).click();
const valueField = (page: Page) => page.getByLabel('Value', { exact: true });
const focusedText = (page: Page): Promise<string> =>
  page.evaluate('document.activeElement.ariaLabel ?? document.activeElement.textContent');

t.test('what the console does and says', { skip: NO_BROWSER }, async (t) => {
  const cluster = await startCluster({ replicas: 2 });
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
  const textOf = async (key: string) => (await kv.get(key))?.text();
  const restoreLastChange = (page: Page) =>
    page.getByRole('button', { name: 'Restore to before this change' }).first().click();

  await t.test('a restore to before revision 1 deletes the key', async (t) => {
    t.match(await kv.put('first', 'ever'), { revision: 1 });
    await kv.put('second', 'stays');
    const body = JSON.stringify({ prefix: '', empty: true, revision: 1 });
    t.equal((await fetch(`http://${address}/v1/restore`, { method: 'POST', body })).status, 400);
    const page = await open(t, 'data?at=&key=first');
    await restoreLastChange(page);
    await page.getByText('0 keys put, 1 deleted').waitFor();
    await click(page, 'Restore');
    await page.getByText('The restore has deleted the key.').waitFor();
    t.same([await textOf('first'), await textOf('second')], [undefined, 'stays']);
  });

  await t.test('a restore of a key that has changed meanwhile gets a new preview', async (t) => {
    for (const value of ['good', 'bad']) await kv.put('raced', value);
    const page = await open(t, 'data?at=&key=raced');
    await restoreLastChange(page);
    await page.getByText('1 key put').waitFor();
    await kv.put('raced', 'worse');
    await click(page, 'Restore');
    await page.getByRole('alert').getByText('The preview below is new').waitFor();
    t.equal(await textOf('raced'), 'worse');
    await click(page, 'Restore');
    await page.getByText('Done: 1 key put').waitFor();
    t.equal(await textOf('raced'), 'good');
  });

  await t.test('the note on a key is about its present state', async (t) => {
    await kv.put('noted', 'value');
    const page = await open(t, 'data?at=&key=noted');
    await click(page, 'Edit');
    await click(page, 'Delete the key');
    await page.getByText('The key was deleted.').waitFor();
    await page.locator('.revisions .deleted').waitFor();
    await restoreLastChange(page);
    await click(page, 'Restore');
    await page.getByText('The key was restored.').waitFor();
    t.equal(await page.getByText('The key was deleted.').count(), 0);
    await kv.delete('noted');
    await page.getByText('This key does not exist').waitFor();
    t.equal(
      await page.getByText('The key was restored.').count(),
      0,
      'also after a change by another client',
    );
  });

  await t.test('an edit keeps line ends and spaces', async (t) => {
    for (const [stored, from, to] of [
      ['one\r\ntwo\nthree\rfour', 'four', 'fours'],
      ['{"a": 1, "b": [1, 2]}', '2', '3'],
    ] as const) {
      await kv.put('layout', stored);
      const page = await open(t, 'data?at=&key=layout');
      await click(page, 'Edit');
      await valueField(page).fill((await valueField(page).inputValue()).replace(from, to));
      await click(page, 'Review changes');
      await click(page, 'Save');
      await page.getByText('The key was saved.').waitFor();
      t.equal(await textOf('layout'), stored.replace(from, to));
    }
  });

  await t.test('a key of a large folder is edited with a few presses, and the focus stays', async (t) => {
    for (let from = 1_000; from < 4_000; from += 1_000) {
      const puts = Array.from({ length: 1_000 }, (_, i) => op.put(`large/${from + i}`, 'old'));
      await kv
        .txn()
        .then(...puts)
        .commit();
    }
    const page = await open(t, 'data?at=large/');
    const tabTo = async (name: string): Promise<void> => {
      for (let presses = 0; presses < 4 && (await focusedText(page)) !== name; presses += 1)
        await page.keyboard.press('Tab');
      t.equal(await focusedText(page), name);
    };
    await page.locator('.rows a').first().waitFor();
    await page.getByLabel('Filter keys by prefix').focus();
    for (const key of ['Tab', 'ArrowDown', 'Enter']) await page.keyboard.press(key);
    await page.getByRole('heading', { name: 'large/1001' }).waitFor();
    await button(page, 'Edit').waitFor();
    await tabTo('Edit');
    await page.keyboard.press('Enter');
    await valueField(page).waitFor();
    t.equal(await focusedText(page), 'Value');
    await page.keyboard.press('End');
    await page.keyboard.type('er');
    await tabTo('Review changes');
    await page.keyboard.press('Enter');
    await button(page, 'Save').waitFor();
    await page.keyboard.press('Enter');
    await page.getByText('The key was saved.').waitFor();
    t.equal(await focusedText(page), 'Edit');
    t.equal(await textOf('large/1001'), 'older');
  });

  await t.test('a second click at the same place acts on nothing else', async (t) => {
    const queue = kv.queue('clicked');
    const worker = queue.work(() => Promise.reject(new Error('no')), QUIET);
    const ids = ['a', 'b', 'c', 'd'];
    for (const id of ids) {
      await queue.add(null, { id, attempts: 1 });
      await t.rejects(queue.result(id));
    }
    await worker.close();
    const page = await open(t, 'jobs?queue=clicked&state=failed');
    const writes: string[] = [];
    page.on('request', (request) => {
      if (request.method() !== 'GET') writes.push(new URL(request.url()).pathname.split('clicked/')[1] ?? '');
    });
    const placeOf = async (name: string) => {
      const { x = 0, y = 0 } = (await button(page, name).boundingBox()) ?? {};
      return [x + 10, y + 10] as const;
    };
    await button(page, 'Retry all').waitFor();
    const [b, c] = [await placeOf('Retry b'), await placeOf('Retry c')];
    await page.mouse.click(...b);
    await page.getByText('Job b will be retried.').waitFor();
    await page.getByText('Job b has left this list.').waitFor();
    await page.mouse.click(...b);
    await queue.retry('a');
    await page.getByText('Job a has left this list.').waitFor();
    t.same(await placeOf('Retry c'), c, 'no row has moved, also not for a change by another client');

    const all = await placeOf('Retry all');
    await page.mouse.click(...all);
    await page.getByText('No failed jobs.').waitFor();
    await page.getByRole('link', { name: 'failed 0' }).waitFor();
    await page.mouse.click(...all);
    t.equal(await page.getByText('has left this list').count(), 0, 'the rows go once the pointer has left');

    await button(page, 'Pause').click();
    await button(page, 'Resume').waitFor();
    await page.mouse.down({ clickCount: 2 });
    await page.mouse.up({ clickCount: 2 });
    await page.getByRole('link', { name: 'waiting 4' }).click();
    await button(page, 'Cancel a').waitFor();
    t.same(writes, ['b/retry', 'retry', 'pause']);
  });

  await t.test('a job that leaves nothing behind is reported as completed', async (t) => {
    const queue = kv.queue('brief');
    let isRepaired = false;
    const worker = queue.workflow(async (job) => {
      await job.step('work', () => (isRepaired ? null : Promise.reject(new Error('no'))), { attempts: 1 });
    }, QUIET);
    t.teardown(() => worker.close());
    const { id } = await queue.add(null);
    await t.rejects(queue.result(id));
    isRepaired = true;
    const page = await open(t, `jobs?queue=brief&job=${id}`);
    await click(page, `Retry ${id}`);
    await page.getByText('This job has completed.').waitFor();
    t.equal(await queue.get(id), undefined);

    await queue.add(null, { id: 'canceled', delayMs: 3_600_000 });
    await queue.cancel('canceled');
    await (await open(t, 'jobs?queue=brief&job=canceled')).getByText('This job does not exist').waitFor();
  });

  await t.test('a failed workflow names only the step that has made it fail', async (t) => {
    const queue = kv.queue<string>('causes');
    const worker = queue.workflow(async (job) => {
      const fail = (name: string) =>
        job.step(name, () => Promise.reject(new Error(`${name} is down`)), { attempts: 1 });
      await fail('cache').catch(() => undefined);
      if (job.data === 'own') throw new Error('cache is down for good');
      await fail('bank').catch(async (cause: unknown) => {
        await fail('refund').catch(() => undefined);
        throw job.data === 'wrapped' ? new Error('not paid', { cause }) : cause;
      });
    }, QUIET);
    t.teardown(() => worker.close());
    for (const id of ['own', 'step', 'wrapped']) {
      await queue.add(id, { id, attempts: 1 });
      await t.rejects(queue.result(id));
    }
    const page = await open(t, 'jobs?queue=causes&state=failed');
    const rows = page.getByRole('list', { name: 'Jobs' }).getByRole('listitem');
    for (const i of [1, 2]) await rows.nth(i).getByText('step bank failed after 1 attempt').waitFor();
    // The job's page shows its timeline after it has read the history once more.
    await page.getByRole('link', { name: 'own', exact: true }).click();
    await page.getByRole('region', { name: 'Timeline' }).getByText('Step cache').waitFor();
    await page.waitForResponse(/\/v1\/queues\/causes\/own$/);
    const summary = await page.getByRole('region', { name: 'Summary' }).innerText();
    t.match(summary, 'cache is down for good');
    t.notMatch(summary, 'failed after');
  });

  await t.test('a save without a quorum has one outcome', async (t) => {
    await kv.put('stranded', 'old');
    const page = await open(t, 'data?at=&key=stranded');
    await click(page, 'Edit');
    await valueField(page).fill('new');
    await click(page, 'Review changes');
    await cluster.kill(2);
    await page.getByText('This data may be stale.').waitFor();
    let isLost = false;
    await page.route('**/v1/kv?key=stranded*', (route) =>
      isLost
        ? route.abort('connectionreset')
        : route.continue({ headers: { ...route.request().headers(), 'Kvd-Timeout-Ms': '200' } }),
    );
    const problem = page.locator('form').getByRole('alert');
    await click(page, 'Save');
    await problem.getByText('nothing was done').waitFor();
    t.notMatch(await problem.innerText(), 'may have been made');

    isLost = true;
    await click(page, 'Save');
    await problem.getByText('may have been made').waitFor();
    isLost = false;
    await click(page, 'Save');
    await problem.getByText(/earlier attempt.*may have been made/).waitFor();
    t.notMatch(await problem.innerText(), 'nothing was done', 'a refusal does not settle a lost attempt');
    await cluster.restart(2);
  });

  await t.test('a token with an invisible character is invalid, and the user can try again', async (t) => {
    const enabled = await runProgram(kvctlBin, [
      '-e',
      address,
      '--timeout',
      '60000',
      '-o',
      'json',
      'auth',
      'enable',
    ]);
    const token = String(jsonLines(enabled)[0]?.['token']);
    const page = await open(t, 'cluster');
    const logIn = async (text: string): Promise<void> => {
      await page.getByLabel('Token', { exact: true }).fill(text);
      await click(page, 'Log in');
    };
    await logIn(`${token}\u200b`);
    await page.getByRole('alert').getByText('This token is invalid').waitFor();
    await logIn(token);
    await button(page, 'Log out').waitFor();

    // The permissions cannot be read, so the page does not know the token's name.
    await page.route('**/v1/auth*', (route) => route.abort('connectionreset'));
    await page.reload();
    await button(page, 'Log out').waitFor();
    await page.unroute('**/v1/auth*');
    await click(page, 'Log out');
    await page.getByLabel('Token', { exact: true }).waitFor();
  });

  t.same(
    pageErrors.filter((error) => !/status of 40[1349]/.test(error)),
    [],
    'no error in the console of the browser',
  );
});
