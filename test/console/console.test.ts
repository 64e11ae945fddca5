/** The console in a real browser, as used by a student of Paxos and by an operator. */
import path from 'node:path';
import { connect, type Job, JsonText } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import t from 'tap';
import { NO_BROWSER } from './support/browser.js';
import { kvctlBin, localClusterDirectory, runProgram } from '../support/cluster.js';
import { runShownCommand, pageErrors, openBrowser, openConsole } from './support/console.js';
import { until } from '../support/kvd-process.js';

/** Shifts the clock of a replica by the milliseconds in a file. */
const SHIFTED_CLOCK = new URL(
  '../../packages/verify/drills/dist/subprocess/shifted-clock.js',
  import.meta.url,
).href;

/** The labels in one column of the board, one for each replica. */
type Picture = readonly string[];

/** Records every column as it is rendered, each time it changes. */
const RECORD_BOARD = `
  pictures = [];
  known = new Set();
  new MutationObserver(() => {
    const rows = [...document.querySelectorAll('.board tbody tr')].map((row) => [...row.querySelectorAll('td')]);
    document.querySelectorAll('.board thead th.slot').forEach((head) => {
      const place = head.cellIndex - 1;
      const words = rows.map((cells) => cells[place].querySelector('b')?.textContent ?? '');
      const name = head.textContent + words;
      if (!known.has(name)) pictures.push(words);
      known.add(name);
    });
  }).observe(document.body, { subtree: true, childList: true, characterData: true });`;

/** Returns true if the column shows an impossible state: another replica that is ahead of the leader. */
function isAheadOf(picture: Picture, leader: number): boolean {
  const [known, told] = [(word: string) => word !== '', (word: string) => /chosen|applied/.test(word)];
  const own = picture[leader - 1] ?? '';
  return (picture.some(known) && !known(own)) || (picture.some(told) && !told(own)) || own === 'not reported';
}

t.test('the console works with a local cluster', { skip: NO_BROWSER }, async (t) => {
  const dir = localClusterDirectory(t);
  const [port = 0] = await freePorts(3);
  const cluster = (...words: string[]) => runProgram(kvctlBin, ['cluster', '--dir', dir, ...words]);
  const up = await cluster('up', '--replicas', '3', '--port', String(port));
  t.equal(up.code, 0, up.stderr);
  const endpoints = [0, 1, 2].map((i) => `127.0.0.1:${port + i}`);
  const kvctl = (...words: string[]) => runProgram(kvctlBin, ['-e', endpoints.join(), ...words]);
  /** The leader according to replica `id`. */
  const leader = async (id: number): Promise<number> => {
    const response = await fetch(`http://${endpoints[id - 1]}/v1/status`);
    return ((await response.json()) as { leader: number }).leader;
  };
  const browser = await openBrowser(t);

  await t.test('while the disk of a follower is stalled, its cell does not reach "on disk"', async (t) => {
    const first = await leader(1);
    const held = first === 3 ? 2 : 3;
    const page = await openConsole(browser, port, '#/protocol');
    const slowDisk = (ms: number) => cluster('slow-disk', String(held), String(ms));
    t.teardown(() => slowDisk(0));
    t.equal((await slowDisk(60_000)).code, 0);
    await page.getByRole('button', { name: 'Trace a write' }).click();
    const times = page.getByRole('region', { name: /^Slot \d/ });
    const onDisk = (id: number, when: string) =>
      times
        .getByRole('row', { name: `Replica ${id}` })
        .getByRole('cell', { name: new RegExp(`^on disk.* ${when}$`) })
        .waitFor();
    const others = [1, 2, 3].filter((id) => id !== held);
    for (const id of others) await onDisk(id, '[\\d.]+ m?s');
    const cell = page.getByRole('table').first().getByRole('row').nth(held).getByRole('cell').last();
    await cell.getByText('not on disk').waitFor();
    await onDisk(held, '–');
    t.equal((await slowDisk(0)).code, 0);
    await onDisk(held, '[\\d.]+ m?s');
    await cell.getByText('applied').waitFor();
    t.equal(await cell.getByText('not on disk').count(), 0);
    await page.close();
  });

  await t.test('no effect is shown before its cause, with a slow disk and a wrong clock', async (t) => {
    const first = await leader(1);
    const [watcher = 0, slow = 0] = [1, 2, 3].filter((id) => id !== first);
    const clock = path.join(t.testdir({ clock: '-3000' }), 'clock');
    const env = { KVD_NODE_OPTIONS: `--import=${SHIFTED_CLOCK}`, KVCTL_DRILL_CLOCK_FILE: clock };
    t.equal((await cluster('kill', String(watcher))).code, 0);
    const restart = ['cluster', '--dir', dir, 'restart', String(watcher)];
    t.equal((await runProgram(kvctlBin, restart, { env })).code, 0);
    t.teardown(() => cluster('slow-disk', String(slow), '0'));
    t.equal((await cluster('slow-disk', String(slow), '150')).code, 0);
    const page = await openConsole(browser, port + watcher - 1, '#/protocol');
    const put = page.getByRole('button', { name: 'Trace a write', disabled: false });
    await put.waitFor();
    await page.evaluate(RECORD_BOARD);
    const board = page.getByRole('table').first();
    const kv = await connect({ endpoints: [endpoints[watcher - 1] ?? ''] });
    for (let i = 0; i < 8; i += 1) {
      await kv.put(`order/${i}`, '1');
      await board.getByRole('columnheader', { name: `put order/${i}` }).waitFor();
      await board.getByRole('row').nth(slow).getByRole('cell').last().getByText('applied').waitFor();
    }
    await kv.close();
    const pictures = (await page.evaluate('pictures')) as Picture[];
    const ahead = pictures.filter((picture) => isAheadOf(picture, first));
    t.ok(pictures.length > 8, `${pictures.length} pictures`);
    t.same(ahead.slice(0, 3), [], `${ahead.length} of ${pictures.length} pictures are wrong`);

    await put.click();
    const story = page.getByRole('region', { name: 'One request, step by step' });
    let told: string[] = [];
    await until(async () => {
      if (!(await story.getByRole('button', { name: '▶|' }).isVisible())) return false;
      await story.getByRole('button', { name: '▶|' }).click();
      told = await story.getByRole('listitem').allInnerTexts();
      return told.some((text) => text.includes(`is on the disk of replica ${slow}`));
    }, 'the write of the slow disk');
    const places = [
      `A client asks replica ${watcher}`,
      `Replica ${first} receives the request`,
      `Replica ${first} is the leader`,
      `Replica ${watcher} accepts`,
      `is on the disk of replica ${watcher}`,
      `Replica ${first} knows that slot`,
      `Replica ${first} applies`,
      `Replica ${first} responds`,
      `Replica ${watcher} responds`,
    ].map((text) => told.findIndex((line) => line.includes(text)));
    t.same(
      [...places].sort((a, b) => a - b),
      places,
      told.join('\n'),
    );
    t.ok((places[0] ?? -1) >= 0, 'every step is described');
    t.equal((await cluster('kill', String(watcher))).code, 0);
    t.equal((await cluster('restart', String(watcher))).code, 0);
    await page.close();
  });

  await t.test('a student traces a put, kills the leader and watches the election', async (t) => {
    const first = await leader(1);
    const watcher = first === 1 ? 2 : 1;
    t.equal((await kvctl('put', 'hello', 'not yours')).code, 0);
    const page = await openConsole(browser, port + watcher - 1, '#/protocol');
    await page.getByRole('button', { name: 'Trace a write' }).click();
    const story = page.getByRole('region', { name: 'One request, step by step' });
    await story.getByText(`A client asks replica ${watcher} to put “kvd/console/hello”`).waitFor();
    t.equal((await kvctl('get', 'hello')).stdout, 'not yours\n', 'it writes to a name of its own');
    await story.getByRole('button', { name: '▶|' }).click();
    for (const told of [
      `Replica ${first} is the leader`,
      `is on the disk of replica ${first}`,
      `Replica ${watcher} responds`,
    ])
      await story.getByText(told).first().waitFor();

    await page.getByText('Inject faults').click();
    const victim = page.getByRole('group', { name: `Replica ${first}` });
    await victim.getByRole('button', { name: `Kill replica ${first}` }).click();
    const latest = page.getByRole('button', { name: /^election ballot/ }).last();
    const why = page.getByText(/Replica \d campaigned because/);
    // Another replica may campaign while the first election is being inspected.
    await until(async () => {
      await latest.click();
      return (await why.count()) > 0;
    }, 'the page shows why a replica campaigned');
    await page.getByText('A ballot wins with promises from a majority, not just by being higher').waitFor();
    await page.getByText(/A replica that promises ballot \d+\.\d rejects all lower ballots/).waitFor();
    await page.getByRole('button', { name: 'Trace a write' }).click();
    await story.getByText(/Replica \d is the leader\. It proposes the change in slot/).waitFor();
    t.not(await leader(watcher), first, 'another one leads');
    await page.close();
  });

  await t.test('an operator sees which replica is down, and how to fix it', async (t) => {
    const page = await openConsole(browser, port + (await living(endpoints)) - 1);
    await page.getByText('Available, with warnings').waitFor();
    t.match(await runShownCommand(page, /--dir \/.* restart \d/), { code: 0, stderr: '' });
    await page.getByRole('heading', { name: 'Healthy' }).waitFor();

    const drills = page.getByRole('region', { name: 'Drills' });
    await drills.getByRole('button', { name: 'Run' }).click();
    await drills.getByText('crash-acceptor: starting').waitFor();
    await drills.getByRole('button', { name: 'Stop' }).click();
    await drills.getByRole('button', { name: 'Run' }).waitFor();
    t.equal(await drills.getByRole('alert').count(), 0, 'it is not started again');

    await page.setViewportSize({ width: 375, height: 700 });
    for (const view of ['Cluster', 'Protocol', 'Data', 'Jobs', 'Coordination']) {
      await page.getByRole('link', { name: view }).click();
      await page.locator('nav [aria-current=page]', { hasText: view }).waitFor();
      t.equal(await page.evaluate('document.documentElement.scrollWidth'), 375, `${view} on a narrow screen`);
    }
    await page.close();
  });

  await t.test('the jobs of a queue are listed, retried, dropped and canceled', async (t) => {
    const kv = await connect({ endpoints });
    const queue = kv.queue('mails');
    await kv.journal('orders').append('one');
    await kv.group('workers').join({ value: 'ann' });
    const add = (id: string) =>
      queue.add(new JsonText('{"user":\n12345678901234567891}'), { id, attempts: 1 });
    await Promise.all(['welcome', 'a/b <i>', ...Array.from({ length: 58 }, (_, i) => `mail-${i}`)].map(add));
    await queue.schedule('digest', { cron: '0 7 * * 1-5', timeZone: 'Europe/Berlin' }, { to: 'all' });
    const fail = async (job: Job): Promise<void> => {
      await job.setProgress(40);
      throw new Error('no such address');
    };
    const worker = queue.work(fail, { concurrency: 20, onFailed: () => undefined });
    const page = await openConsole(browser, port, '#/jobs');
    page.on('dialog', (dialog) => void dialog.accept());
    const press = (name: string) => page.getByRole('button', { name, exact: true }).click();
    const tab = (name: string) => page.getByRole('link', { name, exact: true });
    const queues = page.getByRole('list', { name: 'Queues' });
    await queues.getByText('0 waiting 0 delayed 0 running 0 suspended 60 failed').waitFor();
    await worker.close();
    await queues.getByRole('link', { name: 'mails' }).click();
    const jobs = page.getByRole('list', { name: 'Jobs' }).getByRole('listitem');
    t.match(
      await jobs.first().innerText(),
      /welcome[^]*1 of 1 attempts[^]*12345678901234567891[^]*40[^]*no such address/,
    );
    t.match(
      await page.getByRole('list', { name: 'Schedules' }).innerText(),
      /0 7 \* \* 1-5 in Europe\/Berlin, next run .*\d/,
    );
    if (process.env['KVD_TEST_PICTURE']) await page.screenshot({ path: process.env['KVD_TEST_PICTURE'] });
    await press('Show more of 60');
    await jobs.nth(59).waitFor();
    await press('Retry welcome');
    await tab('waiting 1').waitFor();
    await press('Drop a/b <i>');
    await tab('failed 58').waitFor();
    await press('Retry all');
    await tab('waiting 59').click();
    await press('Cancel mail-0');
    await tab('waiting 58').waitFor();
    await press('Pause');
    await page.getByRole('heading', { name: 'Queue mails, paused' }).waitFor();
    t.match([await queue.status(), await queue.settings()], [{ waiting: 58, failed: 0 }, { paused: true }]);
    await press('Resume');
    await page.getByRole('button', { name: 'Pause' }).waitFor();
    await press('Delete schedule digest');
    await page.getByText('Schedule digest', { exact: true }).waitFor({ state: 'detached' });
    t.match([(await queue.schedules()).length, await queue.settings()], [0, { paused: false }]);
    await page.getByRole('link', { name: 'Coordination' }).click();
    await page.getByRole('region', { name: 'Journals' }).getByText('last entry: 1').waitFor();
    await page.getByRole('region', { name: 'Groups' }).getByText('1 member: ann').waitFor();
    await page.goto(
      `http://127.0.0.1:${port}/#/data?key=${encodeURIComponent('kvd/queue/mails/job/welcome')}`,
    );
    await page.getByRole('button', { name: 'Edit', exact: true }).click();
    await page.getByRole('alert').getByText('This key belongs to a queue').waitFor();
    await page.close();
    await kv.close();
  });

  t.same(pageErrors, [], 'no error in the console of the browser');
});

/** The first replica that responds. */
async function living(endpoints: readonly string[]): Promise<number> {
  for (const [i, address] of endpoints.entries())
    if (
      await fetch(`http://${address}/livez`).then(
        ({ ok }) => ok,
        () => false,
      )
    )
      return i + 1;
  throw new Error('no replica answers');
}
