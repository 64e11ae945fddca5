/** The console in a real browser, for clusters that span sites and for a held upgrade. */
import { freePorts } from '@kvd/processes';
import type { Page } from 'playwright-core';
import t from 'tap';
import { faultsOf } from '../console/support/accessibility.js';
import { NO_BROWSER } from '../console/support/browser.js';
import {
  jsonLines,
  kvctlBin,
  kvdBin,
  localClusterDirectory,
  runProgram,
  startCluster,
} from '../support/cluster.js';
import { openBrowser, openConsole, pageErrors, runShownCommand } from '../console/support/console.js';
import { startDaemonCluster } from '../support/daemon-cluster.js';
import { until } from '../support/kvd-process.js';
import { PREVIOUS_RELEASE, releasedProgram } from '../support/released.js';

const released = releasedProgram(PREVIOUS_RELEASE);

function portOf(address: string): number {
  return Number(address.split(':')[1]);
}

/** The cells of a latency table, row by row, without the row of column headings. */
async function rowsOf(page: Page, title: string): Promise<string[][]> {
  const rows = await page.getByRole('group', { name: title }).locator('tbody tr').allInnerTexts();
  return rows.map((row) => row.split('\t').map((cell) => cell.trim()));
}

t.test('the console shows sites', { skip: NO_BROWSER }, async (t) => {
  const browser = await openBrowser(t);

  await t.test('a cluster with a majority at one site', async (t) => {
    // `constructor` is also the name of a property that every object inherits.
    const sites = ['berlin', 'berlin', 'constructor'];
    const cluster = await startDaemonCluster(t, {
      replicas: 3,
      flagsOf: (id) => ['--site', sites[id - 1] ?? '', '--leader-hold-down-ms', '500'],
    });
    const kvctl = (words: readonly string[], env: NodeJS.ProcessEnv = {}) =>
      runProgram(kvctlBin, ['-e', cluster.address(1), ...words], { env });
    const page = await openConsole(browser, portOf(cluster.address(2)), '#/cluster');
    const berlin = page.getByRole('region', { name: 'Site berlin' });
    const other = page.getByRole('region', { name: 'Site constructor' });

    await berlin.getByText(/does not survive.*the loss of this site\./).waitFor();
    await other.getByText(/^The cluster survives.*the loss of this site\./).waitFor();
    t.same(await berlin.getByRole('heading').allInnerTexts(), ['berlin', 'Replica 1', 'Replica 2']);
    t.same(await other.getByRole('heading').allInnerTexts(), ['constructor', 'Replica 3']);
    await page.getByRole('heading', { name: 'Available, with warnings' }).waitFor();
    t.equal(await page.getByText(/loss of site berlin/).count(), 1, 'the warning is shown once');
    await page.getByText(/There is no leader preference/).waitFor();

    t.match(await kvctl(['member', 'prefer-leader', 'berlin,constructor']), { code: 0 });
    await page.getByText(/The leader is at berlin\..* is berlin, then constructor\.$/).waitFor();
    t.match(await kvctl(['member', 'move-leader', '3']), { code: 0 });
    await page.getByText(/^The leader is at constructor\./).waitFor();
    await page.getByText(/pinned/).waitFor();

    for (const [colorScheme, width] of [
      ['light', 1280],
      ['dark', 375],
    ] as const) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 800 });
      t.same(await faultsOf(page, colorScheme === 'dark'), [], `${width} px, ${colorScheme}`);
      await until(
        async () => (await page.evaluate('document.documentElement.scrollWidth')) === width,
        `the page to fit in ${width} px`,
      );
    }

    t.match(await runShownCommand(page, /prefer-leader berlin,constructor/), { code: 0 });
    await page.getByText(/The leader is at berlin\..* is berlin, then constructor\.$/).waitFor();
    await page.close();

    // A token with few permissions sees the sites through the status of a single follower.
    await cluster.stop(3);
    const [admin] = jsonLines(await kvctl(['-o', 'json', 'auth', 'enable']));
    const [reader] = jsonLines(
      await kvctl(['-o', 'json', 'token', 'create', 'reader', '--read', 'shop/'], {
        KVCTL_TOKEN: String(admin?.['token']),
      }),
    );
    const follower = (await cluster.leader()) === 1 ? 2 : 1;
    const limited = await openConsole(browser, portOf(cluster.address(follower)), '#/cluster');
    await limited.getByLabel('Token').fill(String(reader?.['token']));
    await limited.getByRole('button', { name: 'Log in' }).click();
    await limited.getByRole('region', { name: 'Site constructor' }).getByText('unreachable').waitFor();
    await limited.getByText(/The leader is at berlin\..* is berlin, then constructor\.$/).waitFor();
    await limited.getByText(/loss of site berlin/).waitFor();
    await limited.getByRole('cell', { name: '–' }).first().waitFor();
    t.same((await rowsOf(limited, 'Round trips between sites'))[0], ['berlin', '', '–']);
    await limited.close();
  });

  await t.test('a local cluster with delayed links, of which one site is isolated', async (t) => {
    const dir = localClusterDirectory(t);
    const [port = 0] = await freePorts(4);
    const layout = [
      '--sites',
      'berlin=2,paris=1,boston=1',
      '--rtt',
      'berlin-paris=30,berlin-boston=80,paris-boston=150',
    ];
    const up = await runProgram(kvctlBin, ['cluster', '--dir', dir, 'up', '--port', String(port), ...layout]);
    t.equal(up.code, 0, up.stderr);
    const page = await openConsole(browser, port, '#/cluster');
    // A busy machine can lengthen a round trip, but never shorten it.
    await page.getByRole('row', { name: /^berlin .*best/ }).waitFor();
    await page.getByRole('cell', { name: '–' }).first().waitFor({ state: 'detached' });
    const msIn = async (title: string, row: number, column: number): Promise<number> =>
      Number.parseInt((await rowsOf(page, title))[row]?.[column] ?? '', 10);
    // The sites are sorted by name: berlin, boston, paris.
    t.ok((await msIn('Round trips between sites', 1, 3)) >= 145, 'boston to paris');
    t.ok((await msIn('Predicted put latency', 2, 2)) >= 175, 'a client at boston, with the leader at paris');

    await page.getByRole('link', { name: 'Protocol' }).click();
    await page.getByText('Inject faults').click();
    await page.getByRole('group', { name: 'Isolate a site' }).getByRole('button', { name: 'berlin' }).click();
    await page.getByText('Partitioned: 1 – 3, 1 – 4, 2 – 3, 2 – 4.').waitFor();
    await page.getByRole('button', { name: 'Heal now' }).click();
    await page.getByText('Partitioned:').waitFor({ state: 'detached' });
    await page.close();
  });

  await t.test('a held upgrade, in which one replica still runs the previous release', async (t) => {
    const cluster = await startCluster({
      replicas: 2,
      programOf: (id) => (id === 1 ? kvdBin : released.kvd),
      flagsOf: (id) => (id === 1 ? ['--site', 'berlin', '--hold-upgrade'] : []),
    });
    t.teardown(() => cluster.close());
    const page = await openConsole(browser, portOf(cluster.address(1)), '#/cluster');
    await page.getByRole('region', { name: 'Site berlin' }).getByText('held at cluster version 13').waitFor();
    const old = page.getByRole('region', { name: 'No site' }).getByRole('article', { name: 'Replica 2' });
    await old.getByText(/^uptime/).waitFor();
    t.notMatch(await old.innerText(), /upgrade|site/);
    await page.close();
  });

  t.same(pageErrors, [], 'no error in the console of the browser');
});
