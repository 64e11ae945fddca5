/**
 * The console in a real browser while replicas fail: it stays available, marks stale data, and fails over to a live
 * replica.
 */
import { freePorts } from '@kvd/processes';
import type { Page } from 'playwright-core';
import t from 'tap';
import { NO_BROWSER } from './support/browser.js';
import { kvctlBin, localClusterDirectory, runProgram } from '../support/cluster.js';
import { pageErrors, openBrowser, openConsole } from './support/console.js';

/** Waits until the page knows all members, which is when it announces the leader. Only then can it fail over. */
function waitForMembers(page: Page): Promise<void> {
  return page
    .getByRole('status')
    .getByText(/^Replica \d is the leader\.$/)
    .waitFor();
}

t.test('the console stays available when replicas fail', { skip: NO_BROWSER }, async (t) => {
  const dir = localClusterDirectory(t);
  const [port = 0] = await freePorts(3);
  const cluster = (...words: string[]) => runProgram(kvctlBin, ['cluster', '--dir', dir, ...words]);
  const up = await cluster('up', '--replicas', '3', '--port', String(port));
  t.equal(up.code, 0, up.stderr);
  const statusOf = async (id: number): Promise<{ readonly leader: number }> =>
    (await fetch(`http://127.0.0.1:${port + id - 1}/v1/status`)).json() as Promise<{ leader: number }>;
  const browser = await openBrowser(t);

  await t.test('a page served by the leader shows the failover after it kills that leader', async (t) => {
    const { leader } = await statusOf(1);
    const page = await openConsole(browser, port + leader - 1, '#/protocol');
    const elections = page.getByRole('button', { name: /^election ballot/ });
    await page.getByRole('columnheader', { name: /^\d+/ }).first().waitFor();
    const before = await elections.count();
    await page.getByText('Inject faults').click();
    const victim = page.getByRole('group', { name: `Replica ${leader}` });
    await victim.getByRole('button', { name: `Kill replica ${leader}` }).click();
    await page.getByRole('status').getByText(`The page failed over to replica`).waitFor();
    await page.getByRole('button', { name: 'Trace a write' }).click();
    await page.getByText(/Replica \d is the leader\. It proposes the change in slot/).waitFor();
    t.ok((await elections.count()) > before, 'the election is shown');
    // Both survivors may have campaigned, the loser last. A ballot ends with the id of its candidate.
    const { leader: successor } = await statusOf((leader % 3) + 1);
    await elections
      .filter({ hasText: new RegExp(`\\.${successor}$`) })
      .last()
      .click();
    await page.getByText(/Replica \d campaigned because/).waitFor();
    await page.getByText(/It has been the leader since/).waitFor();
    const announced = page.getByRole('status').getByText(/^Replica \d is the leader\.$/);
    t.not(
      await announced.innerText(),
      `Replica ${leader} is the leader.`,
      'who cannot see the board hears of it',
    );
    await victim.getByRole('button', { name: 'Restart' }).click();
    await victim.getByRole('button', { name: 'Pause' }).waitFor();
    await page.getByText('The page failed over to').waitFor({ state: 'detached' });
    await page.close();
  });

  await t.test('a page can be reloaded while its replica is down', async () => {
    const page = await openConsole(browser, port, '#/data');
    const reload = async (): Promise<void> => {
      await page.reload();
      await page.getByRole('status').getByText('The page failed over to replica').waitFor();
      await page.getByRole('link', { name: 'New key' }).waitFor();
    };
    await page.evaluate('navigator.serviceWorker.ready.then(() => {})');
    await waitForMembers(page);
    for (const [fault, cure] of [
      ['kill', 'restart'],
      ['pause', 'resume'],
    ]) {
      t.match(await cluster(fault ?? '', '1'), { code: 0, stderr: '' });
      await reload();
      await page.getByRole('link', { name: 'Learn' }).click();
      await page.getByText('Learn Paxos').waitFor();
      await page.getByRole('link', { name: 'Data' }).click();
      t.match(await cluster(cure ?? '', '1'), { code: 0, stderr: '' });
      await page.getByText('The page failed over to').waitFor({ state: 'detached' });
    }
    await page.close();
  });

  await t.test(
    'a page whose replica is partitioned fails over to one that is connected to the leader',
    async (t) => {
      const page = await openConsole(browser, port, '#/data');
      await waitForMembers(page);
      t.match(await cluster('cut-off', '1'), { code: 0, stderr: '' });
      await page.getByRole('status').getByText('The page failed over to replica').waitFor();
      await page.getByRole('link', { name: 'Cluster' }).click();
      await page.getByText('Available, with warnings').waitFor();
      await page.getByText('Replica 1 is partitioned from the others').waitFor();
      t.match(await cluster('reconnect', '1'), { code: 0, stderr: '' });
      await page.getByRole('heading', { name: 'Healthy' }).waitFor();
      await page.close();
    },
  );

  await t.test('without a service worker, the page links to another replica', async (t) => {
    const plain = await browser.browser()?.newContext({ serviceWorkers: 'block' });
    if (plain === undefined) throw new Error('the browser has ended');
    const page = await openConsole(plain, port, '#/data?show=new');
    await waitForMembers(page);
    t.match(await cluster('kill', '1'), { code: 0, stderr: '' });
    await page.getByRole('link', { name: 'open it there' }).click();
    await page.getByRole('heading', { name: 'New key' }).waitFor();
    t.not(new URL(page.url()).port, String(port));
    await plain.close();
    t.match(await cluster('restart', '1'), { code: 0, stderr: '' });
  });

  await t.test('a page that is opened without a majority shows stale data and how to recover', async (t) => {
    const put = ['-e', `127.0.0.1:${port}`, 'put', 'shop/apple', 'green'];
    t.equal((await runProgram(kvctlBin, put)).code, 0);
    const open = await openConsole(browser, port, '#/data?at=shop/');
    await open.getByRole('link', { name: 'apple' }).waitFor();
    for (const id of ['2', '3']) t.match(await cluster('kill', id), { code: 0, stderr: '' });
    await open.getByRole('alert').getByText('This data may be stale.').waitFor();
    await open.close();

    // Simulates that requests which need a majority get no response.
    await browser.route('**/v1/auth*', () => undefined);
    const page = await openConsole(browser, port, '#/cluster');
    await page.getByText('Reads and writes are unavailable: only 1 of 3').waitFor();
    await browser.unroute('**/v1/auth*');
    await page.getByRole('link', { name: 'Data' }).click();
    await page.getByRole('alert').getByText('This data may be stale.').waitFor();
    await page.getByRole('alert').getByText('cluster up').waitFor();
    await page.getByRole('link', { name: 'shop/' }).click();
    await page.getByRole('link', { name: 'apple' }).click();
    await page.getByText('green').first().waitFor();
    await page.getByRole('link', { name: 'Coordination' }).click();
    await page.getByRole('region', { name: 'Members' }).getByText('Replica 3').waitFor();
    await page.getByRole('link', { name: 'Protocol' }).click();
    await page
      .getByRole('button', { name: /^election/ })
      .last()
      .click();
    await page.getByText('It has not won yet: it needs promises from 2 of 3').waitFor();

    t.equal((await cluster('up')).code, 0);
    await page.getByRole('link', { name: 'Data' }).click();
    await page.getByText('This data may be stale.').waitFor({ state: 'detached' });
    await page.getByRole('link', { name: 'shop/' }).waitFor();
    await page.close();
  });

  t.same(pageErrors, [], 'no error in the console of the browser');

  await t.test('a page never fails over to a different cluster', async (t) => {
    await browser.addInitScript(`sessionStorage.setItem('kvd-token', 'kvd_secret')`);
    const page = await openConsole(browser, port, '#/data');
    await page.getByRole('link', { name: 'shop/' }).waitFor();
    const shown: string[] = [];
    page.on('request', (request) => {
      if (request.headers()['authorization'] !== undefined) shown.push(request.url());
    });
    await page.getByRole('link', { name: 'shop/' }).click();
    await page.getByRole('link', { name: 'apple' }).waitFor();
    t.ok(shown.length > 0, 'its own cluster gets the token');
    t.equal((await cluster('down')).code, 0);
    await page.getByRole('alert').getByText('No replica is responding').waitFor();
    shown.length = 0;
    const other = localClusterDirectory(t);
    const bootstrapped = await runProgram(kvctlBin, [
      'cluster',
      '--dir',
      other,
      'up',
      '--port',
      String(port),
    ]);
    t.equal(bootstrapped.code, 0, bootstrapped.stderr);
    await page
      .getByRole('alert')
      .getByText('A different cluster is now running at this address. The data')
      .waitFor();
    await page.getByRole('link', { name: 'New key' }).click();
    await page.getByLabel('Name.').fill('mine');
    await page.getByRole('button', { name: 'Continue' }).click();
    await page
      .getByRole('alert')
      .getByText(/^a different cluster is now running at this address/)
      .first()
      .waitFor();
    t.same(shown, [], 'another one never does');
    await page.close();
  });
});
