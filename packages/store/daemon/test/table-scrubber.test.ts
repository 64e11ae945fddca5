/** Tests the daily scrub of the tables, using a fake clock. */
import { test } from 'tap';
import { StoreError } from '@kvd/storage';
import { TableScrubber } from '../src/storage/table-scrubber.js';
import { FakeClock } from './fake-clock.js';

const HOUR_MS = 3_600_000;

function watchOf(outcomes: readonly (StoreError | null)[]) {
  const clock = new FakeClock();
  const happened: string[] = [];
  const left = [...outcomes];
  const watch = new TableScrubber({
    async check(signal) {
      happened.push('check');
      const failure = left.shift() ?? null;
      signal.addEventListener('abort', () => happened.push('ended'));
      if (failure !== null) throw failure;
    },
    clock,
    random: () => 0.5,
    log: (_level, event) => happened.push(event),
    onDamage: ({ message }) => happened.push(message),
  });
  const pass = async (hours: number): Promise<string[]> => {
    clock.pass(hours * HOUR_MS);
    await new Promise(setImmediate);
    return happened.splice(0);
  };
  return { watch, clock, pass };
}

test('the tables are checked once a day, even after a check that failed', async (t) => {
  const { pass } = watchOf([null, new StoreError('io', 'no process could be started'), null]);
  t.strictSame(await pass(23), []);
  t.strictSame(await pass(1), ['check', 'tables-checked']);
  t.strictSame(await pass(23), []);
  t.strictSame(await pass(1), ['check', 'tables-not-checked']);
  t.strictSame(await pass(24), ['check', 'tables-checked']);
});

test('the tables are checked immediately after a disk read error, and again a day later', async (t) => {
  const { watch, pass } = watchOf([null, null, new StoreError('damaged', 'it cannot be read: EIO')]);
  await pass(20);
  watch.checkNow();
  watch.checkNow();
  t.strictSame(await pass(0), ['check', 'tables-checked'], 'once, however much it could not');
  t.strictSame(await pass(23), []);
  t.strictSame(await pass(1), ['check', 'tables-checked']);
  watch.checkNow();
  t.strictSame(await pass(0), ['check', 'it cannot be read: EIO']);
  watch.checkNow();
  t.strictSame(await pass(100), [], 'the daemon ends then');
});

test('damage is reported once', async (t) => {
  const { pass } = watchOf([new StoreError('damaged', 'a block fails its checksum')]);
  t.strictSame(await pass(24), ['check', 'a block fails its checksum']);
  t.strictSame(await pass(100), []);
});

test('a check in progress is aborted at shutdown and reports nothing', async (t) => {
  const { watch, clock, pass } = watchOf([new StoreError('damaged', 'cut short')]);
  clock.pass(24 * HOUR_MS);
  watch.stop();
  t.strictSame(await pass(100), ['check', 'ended']);
});
