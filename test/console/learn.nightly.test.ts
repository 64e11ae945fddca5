/**
 * The console's lessons in a real browser: they play automatically, ask questions, and can be reproduced on the live
 * cluster.
 */
import fs from 'node:fs';
import { freePorts } from '@kvd/processes';
import t from 'tap';
import { NO_BROWSER } from './support/browser.js';
import { kvctlBin, localClusterDirectory, runProgram } from '../support/cluster.js';
import { pageErrors, openBrowser, openConsole } from './support/console.js';
import { until } from '../support/kvd-process.js';

interface Lesson {
  readonly name: string;
  readonly title: string;
  readonly moments: readonly {
    readonly sentence: string;
    readonly question: {
      readonly answers: readonly string[];
      readonly right: number;
      readonly fails: readonly string[];
    } | null;
  }[];
}

const FILE = new URL('../../packages/tools/console/src/learn/lessons.json', import.meta.url);
const lessons = JSON.parse(fs.readFileSync(FILE, 'utf8')) as readonly Lesson[];
/** Longer than the reading time of any step of a lesson. */
const LONG_MS = 120_000;
/** Shorter than the reading time of a step. */
const STEP_MS = 5_000;

t.test("the console's Paxos lessons", { skip: NO_BROWSER }, async (t) => {
  const dir = localClusterDirectory(t);
  const [port = 0] = await freePorts(3);
  const words = ['cluster', '--dir', dir, 'up', '--replicas', '3', '--port', String(port)];
  const up = await runProgram(kvctlBin, words);
  t.equal(up.code, 0, up.stderr);
  const browser = await openBrowser(t);

  await t.test('every lesson plays to its end, and waits for answers', async (t) => {
    const page = await openConsole(browser, port, '#/learn');
    await page.clock.install();
    for (const { title, moments } of lessons) {
      await page.getByRole('link', { name: title }).click();
      const told = page.locator('[aria-live="polite"][aria-atomic]');
      for (const [i, { sentence, question }] of moments.entries()) {
        const now = told.getByText(sentence, { exact: true });
        // The page's fake clock advances only here.
        await until(async () => {
          if ((await now.count()) > 0) return true;
          await page.clock.runFor(STEP_MS);
          return false;
        }, `“${sentence}”`);
        if (question === null) continue;
        await page.clock.runFor(LONG_MS);
        t.equal(await now.count(), 1, 'it waits for an answer');
        // The test alternates between right and wrong answers.
        const choice = i % 2 === 0 ? question.right : (question.right + 1) % question.answers.length;
        await page.getByRole('button', { name: question.answers[choice] ?? '' }).click();
        const solution = `${choice === question.right ? 'Correct:' : `Incorrect. ${question.fails[choice]} The answer is:`} ${question.answers[question.right]}`;
        await told.getByText(solution).waitFor();
      }
      await page.getByRole('button', { name: 'Play again' }).waitFor();
      await page.getByRole('link', { name: 'All lessons' }).click();
    }
    await page.close();
  });

  await t.test(
    'the arrow keys step through a lesson, and buttons jump to the next election or fault',
    async (t) => {
      const [lesson] = lessons;
      if (lesson === undefined) throw new Error('no lesson');
      const page = await openConsole(browser, port, `#/learn?scenario=${lesson.name}`);
      const isAt = (moment: number) => page.getByText(`${moment} of ${lesson.moments.length}`).waitFor();
      await isAt(1);
      await page.keyboard.press('ArrowRight');
      await page.keyboard.press('ArrowRight');
      await isAt(3);
      await page.keyboard.press('ArrowLeft');
      await isAt(2);
      await page.getByRole('button', { name: 'Next election' }).click();
      await page.getByText(/campaigns with ballot/).waitFor();
      await page.getByRole('button', { name: 'back' }).click();
      await page.getByRole('button', { name: 'back' }).click();
      await page.getByRole('button', { name: 'back' }).click();
      await isAt(1);
      await page.getByRole('button', { name: 'Next fault' }).click();
      await page.getByText(/^Replica 1 is partitioned from the others/).waitFor();
      t.equal(await page.getByRole('button', { name: 'Play' }).count(), 1, 'it stays there');
      await page.close();
    },
  );

  await t.test("one click injects the lesson's fault into the live cluster", async (t) => {
    const page = await openConsole(browser, port, '#/learn?scenario=minority');
    const button = page.getByRole('button', { name: /the leader, from the others/ });
    const leader = /replica (\d)/.exec((await button.textContent()) ?? '')?.[1];
    await button.click();
    await page.getByText(/^Partitioned: \d – \d, \d – \d\.$/).waitFor();
    await page.getByRole('link', { name: 'Watch the replicas' }).click();
    const others = page.getByRole('rowheader', { name: /leader/ }).filter({ hasNotText: String(leader) });
    await others.waitFor();
    t.pass('another replica leads');
    await page.getByRole('button', { name: 'Heal now' }).click();
    await page.getByText(/^Partitioned:/).waitFor({ state: 'detached' });
    await page.close();
  });
  t.same(pageErrors, []);
});
