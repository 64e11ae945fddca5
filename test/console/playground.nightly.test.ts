/** The playground in Chromium: as static files without a server, and from the console of a replica. */
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { planOf, simulate } from '@kvd/sim';
import type { Page } from 'playwright-core';
import t from 'tap';
import { EXERCISES } from '../../packages/tools/playground/src/exercises.js';
import { NO_BROWSER } from './support/browser.js';
import { root, runProgram, startCluster } from '../support/cluster.js';
import { pageErrors, openBrowser, openConsole } from './support/console.js';

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
const FAULTS = `axe.run().then(({ violations }) => violations.map(({ id, nodes }) => id + ': ' + nodes.map(({ target }) => target).join()))`;

/**
 * Lists the labels of the ring and the sequence diagram that cross a line or another label, or extend beyond their
 * picture. Lines are sampled at every pixel.
 */
const OVERLAPS = `(() => {
  for (const animation of document.getAnimations()) animation.finish();
  const overlaps = [];
  for (const svg of document.querySelectorAll('svg.ring, .sequence-diagram svg')) {
    const frame = svg.getBoundingClientRect();
    const labels = [...svg.querySelectorAll('text')].map((text) => ({ name: text.textContent, box: text.getBoundingClientRect() }));
    const points = [...svg.querySelectorAll('line')].flatMap((line) => {
      const matrix = line.getScreenCTM();
      const [a, b] = ['1', '2'].map((end) =>
        new DOMPoint(line['x' + end].baseVal.value, line['y' + end].baseVal.value).matrixTransform(matrix));
      const length = Math.ceil(Math.hypot(b.x - a.x, b.y - a.y));
      return Array.from({ length }, (_, i) => [a.x + (b.x - a.x) * i / length, a.y + (b.y - a.y) * i / length]);
    });
    for (const [index, { name, box }] of labels.entries()) {
      const { left, right, top, bottom } = box;
      if (points.some(([x, y]) => x > left && x < right && y > top && y < bottom)) overlaps.push(name + ' crosses a line');
      if (left < frame.left || right > frame.right || top < frame.top || bottom > frame.bottom) overlaps.push(name + ' is clipped');
      for (const other of labels.slice(index + 1))
        if (left < other.box.right && other.box.left < right && top < other.box.bottom && other.box.top < bottom)
          overlaps.push(name + ' crosses ' + other.name);
    }
  }
  return overlaps;
})()`;

/** Moves that leave many messages in flight, and many crossing arrows: every replica campaigns, twice. */
function busyMoves(replicas: number): string[] {
  const campaigns = Array.from({ length: replicas }, (_, index) => `stand.${index + 1}`);
  const deliveries = Array<string>(5 * replicas).fill('next');
  return [
    'put.1',
    'put.1',
    ...campaigns,
    ...deliveries,
    ...campaigns,
    'kill.3',
    'double.prepare.2.1',
    'put.2',
  ];
}

async function after(page: Page, steps: number): Promise<unknown> {
  await page.waitForFunction(`window.playground?.steps === ${steps}`);
  return page.evaluate('window.playground');
}

t.test('the manual gives the number of exercises', async (t) => {
  const manual = readFileSync(path.join(root, 'docs/guide/TOOLS.md'), 'utf8');
  t.match(manual, `its ${Object.keys(EXERCISES).length} exercises`);
});

t.test('the playground', { skip: NO_BROWSER }, async (t) => {
  t.equal((await runProgram(path.join(root, 'scripts/playground.mjs'), [])).code, 0);
  const address = pathToFileURL(path.join(root, 'dist/playground/index.html')).href;
  const browser = await openBrowser(t);
  const open = async (url: string): Promise<Page> => {
    const opened = await browser.newPage();
    opened.on('pageerror', (error) => pageErrors.push(error.message));
    await opened.goto(url);
    return opened;
  };
  const page = await open(address);
  const twice = { broken: 'lowest-ballot', chosen: [{ slot: 1 }, { slot: 2, values: ['empty', 'blue'] }] };

  await t.test('an exercise is solved manually, and stepping back undoes the last step', async (t) => {
    t.match(await after(page, 0), { broken: null, chosen: [{ slot: 1, values: ['members'] }] });
    await page.getByRole('combobox', { name: 'Disable a rule' }).selectOption('lowest-ballot');
    await page.getByText('Rule disabled.').waitFor();
    const pass = (type: string, from: number, to: number): string => `Deliver: ${type} from ${from} to ${to}`;
    const buttons = [
      'Put: replica 1',
      'Campaign: replica 2',
      pass('prepare', 2, 3),
      pass('promise', 3, 2),
      pass('accept', 2, 3),
      'Campaign: replica 3',
      pass('prepare', 3, 1),
      pass('promise', 1, 3),
      pass('accept', 3, 1),
    ];
    for (const name of buttons) await page.getByRole('button', { name, exact: true }).press('Enter');
    t.match(await after(page, 9), twice);
    await page.getByText('Two values are chosen in slot 2').waitFor();
    t.notMatch(await page.getByRole('region', { name: 'The same moves with the rule' }).innerText(), /twice/);
    await page.getByRole('button', { name: 'back' }).click();
    t.match(await after(page, 8), { verdict: null });
    await page.getByRole('button', { name: 'next' }).click();
    t.match(await after(page, 9), twice);
  });

  await t.test('a shared link reproduces the run in another page, or warns if it cannot', async (t) => {
    const other = await open(page.url());
    t.same(await after(other, 9), await after(page, 9));
    t.equal(await other.getByRole('alert').innerText(), '');
    await other.goto(page.url().replace(/version=.*/, 'version=0.1.0&outcome=1'));
    await other
      .getByRole('alert')
      .getByText(/ends differently.* kvd 0\.1\.0/)
      .waitFor();
    await other.goto(`${address}#replicas=4`);
    await other.getByRole('alert').getByText('expected 3 or 5 or 7 replicas').waitFor();
    await other.close();
  });

  await t.test('the diagram is saved as SVG', async (t) => {
    const [download] = await Promise.all([
      page.waitForEvent('download'),
      page.getByText('Save as SVG').click(),
    ]);
    t.match(readFileSync(await download.path(), 'utf8'), /^<svg xmlns=.*3 → 1 accept 2 at 3\.3/s);
  });

  await t.test(
    'the page passes accessibility checks at phone width in light mode and desktop width in dark mode',
    async (t) => {
      await page.evaluate(AXE);
      for (const [colorScheme, width] of [
        ['light', 375],
        ['dark', 1280],
      ] as const) {
        await page.emulateMedia({ colorScheme });
        await page.setViewportSize({ width, height: 800 });
        t.same(await page.evaluate(FAULTS), [], colorScheme);
        t.equal(await page.evaluate('document.documentElement.scrollWidth'), width);
      }
    },
  );

  await t.test('no label crosses an arrow or another label, on a phone or a desktop', async (t) => {
    const other = await open(address);
    for (const replicas of [3, 5, 7]) {
      const moves = busyMoves(replicas);
      await other.goto(`${address}#replicas=${replicas}&moves=${moves.join('+')}`);
      await after(other, moves.length);
      for (const [index, width] of [375, 1400].entries()) {
        await other.setViewportSize({ width, height: 800 });
        // Stepping draws the diagram for the new width.
        await other.getByRole('button', { name: 'back' }).press('Enter');
        await after(other, moves.length - index - 1);
        t.ok((await other.locator('.sequence-diagram .arrow').count()) > 20);
        t.same(await other.evaluate(OVERLAPS), [], `${replicas} replicas at ${width} px`);
      }
    }
    await other.evaluate(
      "document.querySelector('.sequence-diagram svg > text:last-child').setAttribute('x', 0)",
    );
    t.match(await other.evaluate(OVERLAPS), [/crosses a line/], 'the check detects a misplaced label');
    await other.close();
  });

  await t.test('the accept quorum is changed with a button of the leader', async () => {
    const other = await open(address);
    await other.getByLabel('More: replica 1').click();
    for (const name of ['Set accept quorum to 3: replica 1', 'Deliver: accept from 1 to 2'])
      await other.getByRole('button', { name }).click();
    await other.getByText('Choosing a value takes 3 of 3 votes').waitFor();
    await other.close();
  });

  await t.test('"Show me" plays the solution of an exercise', async (t) => {
    await page.getByRole('combobox', { name: 'Disable a rule' }).selectOption('small-quorum-odd');
    await after(page, 0);
    await page.getByRole('combobox', { name: 'Speed' }).selectOption({ label: 'fast' });
    await page.getByRole('button', { name: 'Show me' }).click();
    t.match(await after(page, 4), { verdict: /^Two values/ });
  });

  await t.test(
    "a seed gives the same run as kvd-sim, and the run's trace file can be opened too",
    async () => {
      const { recording = [] } = await simulate(planOf(7, 3, null), { record: true });
      await page.goto(`${address}#seed=7&replicas=3`);
      const length = page.getByText(`0 of ${recording.length - 1}`, { exact: true });
      await length.waitFor();
      await page.getByRole('button', { name: 'Back to the playground' }).click();
      const file = path.join(t.testdir({}), 'trace.jsonl');
      writeFileSync(file, recording.map((line) => JSON.stringify(line)).join('\n'));
      await page.getByLabel('its trace file').setInputFiles(file);
      await length.waitFor();
    },
  );

  await t.test(
    "the console draws a diagram of its cluster's messages, and links to the playground",
    async (t) => {
      const cluster = await startCluster({ replicas: 3 });
      t.teardown(() => cluster.close());
      await cluster.leader();
      const live = await openConsole(browser, Number(cluster.address(1).split(':')[1]), '#/protocol');
      await live.getByRole('button', { name: 'Trace a write' }).click();
      await live.getByText('Sequence diagram of the latest steps').click();
      await live
        .locator('.sequence-diagram')
        .getByText(/^\d → \d accept \d+ at/)
        .first()
        .waitFor();
      t.same(await live.evaluate(OVERLAPS), []);
      await live.evaluate("location.hash = '#/learn'");
      await live.getByRole('link', { name: 'playground' }).click();
      await live.getByRole('button', { name: 'Put: replica 2' }).click();
      await live
        .getByRole('region', { name: 'Messages' })
        .getByText('Accept blue in slot 2')
        .first()
        .waitFor();
    },
  );
  t.same(pageErrors, []);
});
