/** Every page of the console in a real browser: accessibility, responsive layout, and preservation of unsaved input. */
import { connect } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import t from 'tap';
import { faultsOf } from './support/accessibility.js';
import { NO_BROWSER } from './support/browser.js';
import { kvctlBin, localClusterDirectory, runProgram } from '../support/cluster.js';
import { pageErrors, openBrowser, openConsole } from './support/console.js';
import { until } from '../support/kvd-process.js';

const WIDTHS = [375, 1024, 1440];
/** Each page, with a text that appears once it has loaded. */
const PLACES: readonly (readonly [place: string, text: string])[] = [
  ['cluster', 'Healthy'],
  ['protocol', 'How the replicas agree'],
  ['data?at=shop/', 'apple'],
  ['data?at=shop/&key=shop/apple', 'inflation'],
  ['data?at=shop/&show=history', 'inflation'],
  ['data?at=shop/&show=find&find=green', '1 key found'],
  ['data?at=shop/&show=new', 'New key in'],
  ['coordination', 'nightly-backup'],
  ['jobs?queue=mails', 'welcome-ann'],
  ['learn', 'Learn Paxos'],
];

t.test('every page is accessible and usable', { skip: NO_BROWSER }, async (t) => {
  const dir = localClusterDirectory(t);
  const [port = 0] = await freePorts(1);
  const up = ['cluster', '--dir', dir, 'up', '--replicas', '1', '--port', String(port)];
  t.equal((await runProgram(kvctlBin, up)).code, 0);
  const browser = await openBrowser(t);
  const kv = await connect({ endpoints: [`127.0.0.1:${port}`] });
  t.teardown(() => kv.close());
  await kv.put('shop/apple', '{"colour":"green","price":1}', { reason: 'inflation' });
  await kv.put('shop/fruit/pear', '1');
  await kv.lock.acquire('nightly-backup', { value: 'backup@host-2' });
  await kv.queue('mails').add({ text: 'long '.repeat(50) }, { id: 'welcome-ann' });
  const page = await openConsole(browser, port, '#/cluster');

  await t.test('axe-core finds no violations at three screen widths, in light and dark mode', async (t) => {
    for (const colorScheme of ['light', 'dark'] as const)
      for (const width of WIDTHS) {
        await page.emulateMedia({ colorScheme });
        await page.setViewportSize({ width, height: 800 });
        for (const [place, text] of PLACES) {
          await page.evaluate(`location.hash = '#/${place}'`);
          await page.getByText(text).and(page.locator(':visible')).first().waitFor();
          const faults = await faultsOf(page, colorScheme === 'dark');
          t.same(faults, [], `${place}, ${width} px, ${colorScheme}`);
          t.equal(
            await page.evaluate('document.documentElement.scrollWidth'),
            width,
            `${place}, ${width} px`,
          );
        }
      }
    await page.setViewportSize({ width: 1024, height: 800 });
    await page.goto(`http://127.0.0.1:${port}/#/coordination`);
    const holder = await page.getByText('backup@host-2 holds it').boundingBox();
    t.ok((holder?.width ?? 0) > 200, 'holders of locks are not squeezed');
  });

  await t.test('keys can be browsed with the keyboard', async () => {
    await page.goto(`http://127.0.0.1:${port}/#/data?at=shop/`);
    await page.getByRole('link', { name: 'fruit/' }).focus();
    await page.keyboard.press('Enter');
    await page.locator('.rows a:focus', { hasText: 'pear' }).waitFor();
    await page.getByLabel('Filter keys by prefix').fill('shop/apple');
    await page.keyboard.press('Enter');
    await page.getByText('"colour"').first().waitFor();
  });

  await t.test(
    "the editor warns of invalid JSON, keeps unsaved text, and preserves the value's formatting",
    async (t) => {
      await page.getByRole('button', { name: 'Edit', exact: true }).click();
      const value = page.getByLabel('Value');
      t.equal(await value.inputValue(), '{\n  "colour": "green",\n  "price": 1\n}', 'as it is shown');
      await value.fill('{\n  "colour": "green",\n  "price": 2,\n}');
      await page.getByRole('button', { name: 'Review changes' }).click();
      await page.getByRole('alert').getByText('The value is no longer valid JSON').waitFor();
      t.same(await faultsOf(page), [], 'the form');
      await page.getByRole('button', { name: 'Keep editing' }).click();

      await page.getByRole('link', { name: 'Cluster' }).click();
      await page.getByRole('heading', { name: 'Healthy' }).waitFor();
      const asked = page.waitForEvent('dialog');
      const reloading = page.reload().catch(() => undefined);
      const dialog = await asked;
      t.equal(dialog.type(), 'beforeunload', 'the browser asks before it drops the text');
      await dialog.dismiss();
      await reloading;
      await page.evaluate(`location.hash = '#/data?at=shop/&key=shop/apple'`);
      await page.getByText('Your unsaved draft has been restored').waitFor();
      t.match(await value.inputValue(), /"price": 2,/, 'it is still there');

      await value.fill('{\n  "colour": "green",\n  "price": 2\n}');
      await page.getByLabel('Your name').fill('Åsa');
      await page.getByRole('button', { name: 'Review changes' }).dblclick();
      await page.getByText('+   "price": 2').first().waitFor();
      await page.getByRole('button', { name: 'Save', exact: true }).click();
      await page.getByText('Åsa', { exact: true }).waitFor();
      t.equal((await kv.get('shop/apple'))?.text(), '{"colour":"green","price":2}', 'in one line, as before');
      await page.reload();
      await page.getByRole('button', { name: 'Edit', exact: true }).waitFor();
    },
  );

  await t.test('a binary value is replaced by a file upload, and deleted', async (t) => {
    await kv.put('files/logo', new Uint8Array([0, 255]));
    await page.evaluate(`location.hash = '#/data?at=files/&key=files/logo'`);
    await page.getByRole('button', { name: 'Edit', exact: true }).click();
    const buffer = Buffer.from([0, 254, 1]);
    await page.setViewportSize({ width: 375, height: 800 });
    t.equal(await page.evaluate('document.documentElement.scrollWidth'), 375, 'on a narrow screen');
    await page.setViewportSize({ width: 1024, height: 800 });
    await page
      .getByLabel('Upload a file to replace it')
      .setInputFiles({ name: 'logo', mimeType: '', buffer });
    await page.getByRole('button', { name: 'Review changes' }).click();
    await page.getByText('2 B before, 3 B after').waitFor();
    await page.getByRole('button', { name: 'Save', exact: true }).click();
    await page.getByText('written 2 times').waitFor();
    t.same((await kv.get('files/logo'))?.value, new Uint8Array(buffer));
    await page.getByRole('button', { name: 'Edit', exact: true }).click();
    page.once('dialog', (dialog) => void dialog.accept());
    await page.getByRole('button', { name: 'Delete the key' }).click();
    await page.getByText('This key does not exist').waitFor();
  });

  await t.test('past activity can be reviewed with charts, search and history filters', async (t) => {
    await page.goto(`http://127.0.0.1:${port}/#/cluster`);
    const hour = page.getByRole('region', { name: 'The last hour' });
    await hour.getByRole('progressbar', { name: 'Disk of replica 1' }).waitFor();
    await hour.getByText('Replica 1 started.').waitFor();
    await hour
      .getByRole('figure', { name: 'Requests per second' })
      .locator('canvas')
      .waitFor({ state: 'attached' });
    t.same(await faultsOf(page), [], 'the charts');

    const permit = await kv.semaphore('downloads', 5).acquire({ value: 'ann' });
    await page.getByRole('link', { name: 'Coordination' }).click();
    await page.getByRole('region', { name: 'Semaphores' }).getByText('1 of 5: ann holds it').waitFor();
    await permit.release();

    await page.evaluate(`location.hash = '#/data?show=find'`);
    await page.getByLabel('Words in keys and values').fill('price APPLE');
    await page.keyboard.press('Enter');
    await page.getByText('1 key found').waitFor();
    await page.getByRole('article').getByText('"colour":"green"').waitFor();

    await page.evaluate(`location.hash = '#/data?at=shop/&show=history'`);
    const changes = page.getByRole('article').locator('.revisions > li');
    await changes.nth(2).waitFor();
    await page.getByText('Filter', { exact: true }).click();
    await page.getByLabel('Author').fill('åsa');
    await page.getByLabel('Action').selectOption('changed');
    await until(async () => (await changes.count()) === 1, 'the filter');
    t.match(await changes.innerText(), /Åsa/);
    await page.getByLabel('Until').fill('2020-01-01T00:00');
    await page.getByText('No changes match the filter').waitFor();
  });
  t.same(pageErrors, [], 'no error in the console of the browser');
});
