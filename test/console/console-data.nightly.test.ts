/** The console in a real browser, as used by the owner of the data and by a user with permissions on part of it. */
import { connect, op } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import t from 'tap';
import { NO_BROWSER } from './support/browser.js';
import { jsonLines, kvctlBin, localClusterDirectory, runProgram } from '../support/cluster.js';
import { runShownCommand, pageErrors, openBrowser, openConsole } from './support/console.js';

const MARKUP = '<img src=x onerror="document.title=1">';

t.test('data is managed in the console', { skip: NO_BROWSER }, async (t) => {
  const dir = localClusterDirectory(t);
  const [port = 0] = await freePorts(3);
  const cluster = (...words: string[]) => runProgram(kvctlBin, ['cluster', '--dir', dir, ...words]);
  const up = await cluster('up', '--replicas', '3', '--port', String(port));
  t.equal(up.code, 0, up.stderr);
  const endpoints = [0, 1, 2].map((i) => `127.0.0.1:${port + i}`);
  const kvctl = (...words: string[]) => runProgram(kvctlBin, ['-e', endpoints.join(), ...words]);
  const browser = await openBrowser(t);

  await t.test('a user finds a key, and sees who changed it and why', async (t) => {
    const kv = await connect({ endpoints });
    await kv.put(`shop/${MARKUP}`, MARKUP, { principal: 'ada', reason: 'new <b>shop</b>' });
    await kv.put('shop/prices/apple', '{"price":1}', { principal: 'ada' });
    await kv.put('shop/prices/apple', '{"price":2}', { principal: 'bob', reason: 'inflation' });
    const page = await openConsole(browser, port, '#/data');
    await page.getByRole('link', { name: 'shop/' }).click();
    await page.getByRole('link', { name: MARKUP }).click();
    await page.getByText('new <b>shop</b>').waitFor();
    t.match(await page.title(), /Data/, 'markup in keys, values and reasons is text');
    await page.getByRole('link', { name: 'prices/' }).click();
    await page.getByRole('link', { name: 'apple' }).click();
    await page.getByText('inflation').waitFor();
    await page.getByText('bob', { exact: true }).waitFor();
    await kv.put('shop/prices/pear', '3');
    await page.getByRole('link', { name: 'pear' }).waitFor();

    t.match(await runShownCommand(page, / get /), { stdout: '{"price":2}\n' });
    await page.getByRole('button', { name: 'Edit', exact: true }).click();
    await page.getByLabel('Value').fill('{"price":4}');
    await page.getByLabel('Reason').fill('sale');
    await page.getByRole('button', { name: 'Review changes' }).click();
    await page.getByText('+   "price": 4').first().waitFor();
    await page.getByRole('button', { name: 'Save' }).click();
    await page.getByText('sale', { exact: true }).waitFor();
    t.equal((await kv.get('shop/prices/apple'))?.text(), '{"price":4}');

    await page.getByRole('button', { name: 'Edit', exact: true }).click();
    await page.getByLabel('Value').fill('{"price":5}');
    await page.getByRole('button', { name: 'Review changes' }).click();
    await kv.put('shop/prices/apple', '{"price":6}');
    await page
      .getByRole('alert')
      .getByText('Another client changed the key while you were editing')
      .waitFor();
    t.ok(await page.getByRole('button', { name: 'Save' }).isDisabled(), 'nobody undoes what he has not seen');
    await page.getByRole('button', { name: 'Compare with the current value' }).click();
    await page.getByText('-   "price": 6').waitFor();
    await page.getByRole('button', { name: 'Save' }).click();
    // Without `exact`, this would match "Keep editing", which is shown before the value is saved.
    await page.getByRole('button', { name: 'Edit', exact: true }).waitFor();
    t.equal((await kv.get('shop/prices/apple'))?.text(), '{"price":5}');

    await kv.delete({ prefix: 'shop/prices/' });
    await page.goto(`http://127.0.0.1:${port}/#/data?at=shop/&show=history`);
    await page.getByRole('button', { name: 'Restore to before this change' }).first().click();
    await page.getByRole('button', { name: 'Restore', exact: true }).click();
    await page.getByText('Done: 2 keys put').waitFor();
    t.equal((await kv.get('shop/prices/apple'))?.text(), '{"price":5}', 'a deleted folder is back');

    for (const half of ['a', 'b']) {
      const puts = Array.from({ length: 600 }, (_, i) => op.put(`stock/${half}${i}`, '1'));
      await kv
        .txn()
        .then(...puts)
        .commit();
    }
    await kv.delete({ prefix: 'stock/' });
    await page.goto(`http://127.0.0.1:${port}/#/data?at=stock/`);
    await page.getByRole('link', { name: 'View the history and restore keys' }).click();
    await page.getByRole('button', { name: 'Restore to before this change' }).first().click();
    await page.getByText('too large for one transaction').waitFor();
    await page.getByRole('button', { name: 'Restore', exact: true }).click();
    await page.getByText('Done: 1,200 keys put').waitFor();
    await kv.close();
    await page.close();
  });

  await t.test('keys are filtered while typing, and large values are edited', async (t) => {
    const kv = await connect({ endpoints });
    const rows = Array.from({ length: 30_000 }, (_, id) => ({ id, name: `row ${id}` }));
    await kv.put('big/rows', JSON.stringify(rows));
    await kv.put('big/notes', 'a\nb\nc\nd\ne\n');
    const page = await openConsole(browser, port, '#/data?at=big/');
    await page.getByRole('link', { name: /rows.*json, \d+ KiB/ }).waitFor();
    await page.getByLabel('Filter keys by prefix').fill('ro');
    await page.getByRole('link', { name: 'notes' }).waitFor({ state: 'detached' });
    await page.getByRole('link', { name: /^rows/ }).click();
    await page.getByRole('button', { name: 'Edit', exact: true }).click();
    await page.getByLabel('Find the part containing').fill('"row 20000"');
    const field = page.getByLabel('Value', { exact: true });
    await page.waitForFunction(`document.querySelector('textarea').value.includes('"row 20000"')`);
    const at = (await field.inputValue()).indexOf('row 20000');
    await field.focus();
    await page.evaluate(`document.querySelector('textarea').setSelectionRange(${at}, ${at + 9})`);
    await page.keyboard.insertText('changed');
    await page.getByRole('button', { name: 'Review changes' }).click();
    await page.getByText(/^\+ +"name": "changed"/).waitFor();
    await page.getByRole('button', { name: 'Save', exact: true }).click();
    await page.getByRole('button', { name: 'Edit', exact: true }).waitFor();
    t.ok(
      (await kv.get('big/rows'))?.text() ===
        JSON.stringify(rows.with(20_000, { id: 20_000, name: 'changed' })),
    );

    await kv.delete('big/notes');
    await page.getByRole('link', { name: 'Recently deleted' }).click();
    await page.getByText('deleted big/notes').waitFor();
    await page.getByText('The history goes back to the first revision.').waitFor();
    await kv.close();
    await page.close();
  });

  await t.test('a token with read permission on one prefix sees only that prefix', async (t) => {
    const [admin] = jsonLines(await kvctl('-o', 'json', 'auth', 'enable'));
    const withAdmin = { KVCTL_TOKEN: String(admin?.['token']) };
    const made = await runProgram(
      kvctlBin,
      [
        '-e',
        endpoints.join(),
        '-o',
        'json',
        'token',
        'create',
        'ann',
        '--read',
        'shop/prices/',
        '--max-keys',
        '1000',
      ],
      { env: withAdmin },
    );
    const ofAdmin = await openConsole(browser, port, '#/coordination');
    await ofAdmin.getByLabel('Token').fill(withAdmin.KVCTL_TOKEN);
    await ofAdmin.getByRole('button', { name: 'Log in' }).click();
    await ofAdmin.getByText('0 of 1,000 keys, 0 B').waitFor();
    await ofAdmin.close();
    const page = await openConsole(browser, port, '#/data');
    await page.getByLabel('Token').fill('kvd_wrong');
    await page.getByRole('button', { name: 'Log in' }).click();
    await page.getByText('invalid or has expired').waitFor();
    await page.getByLabel('Token').fill(String(jsonLines(made)[0]?.['token']));
    await page.getByRole('button', { name: 'Log in' }).click();
    await page.getByRole('link', { name: 'apple' }).click();
    await page.getByText('"price"').first().waitFor();
    t.equal(await page.getByRole('button', { name: 'Edit', exact: true }).count(), 0);
    t.same(await page.getByRole('navigation', { name: 'Views' }).getByRole('link').allInnerTexts(), [
      'Cluster',
      'Data',
      'Learn',
    ]);
    for (const [place, told] of [
      ['data?at=shop/', 'Your token can read only part of this folder'],
      ['data?at=stock/', 'no permission to read stock/'],
      ['data?at=shop/prices/&key=other', 'no permission to read other'],
      ['protocol', 'This view requires an admin token'],
      ['cluster', 'Your token shows details only for the replica'],
    ]) {
      await page.goto(`http://127.0.0.1:${port}/#/${place}`);
      await page.getByText(told ?? '').waitFor();
    }
    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByLabel('Token').waitFor();
    const ranges = ['--range', 'read', 'shop/b', 'shop/q', '--range', 'read', 'stock/a1', 'stock/a2'];
    const part = await runProgram(
      kvctlBin,
      ['-e', endpoints.join(), '-o', 'json', 'token', 'create', 'eve', '--read', 'none/', ...ranges],
      { env: withAdmin },
    );
    await page.goto(`http://127.0.0.1:${port}/#/data`);
    await page.getByLabel('Token').fill(String(jsonLines(part)[0]?.['token']));
    await page.getByRole('button', { name: 'Log in' }).click();
    await page.getByRole('link', { name: 'keys from shop/b to shop/q (exclusive)' }).click();
    await page.getByText('Your token can read only part of this folder').waitFor();
    await page.getByRole('link', { name: 'prices/' }).click();
    await page.getByRole('link', { name: 'apple' }).click();
    await page.getByText('"price"').first().waitFor();
    await page.goto(`http://127.0.0.1:${port}/#/data?at=`);
    await page.locator('.rows').getByRole('link', { name: 'stock/', exact: true }).waitFor();
    t.same(await page.locator('.rows a').allInnerTexts(), ['shop/', 'stock/'], 'only what it may see');

    t.equal((await cluster('pause', '1')).code, 0);
    await page.getByText('The page failed over to replica').waitFor();
    await page.getByRole('link', { name: 'Data' }).click();
    await page.getByRole('link', { name: 'keys from shop/b' }).click();
    await page.getByRole('link', { name: 'prices/' }).waitFor();
    await page.close();
  });
  t.same(pageErrors, [], 'no error in the console of the browser');
});
