/**
 * Differential tests: compares next run times with a model of Vixie cron, and the syntax extensions with croner.
 * KVD_TEST_SEED reproduces a run.
 */
import assert from 'node:assert/strict';
import { Cron } from 'croner';
import * as fc from 'fast-check';
import t from 'tap';
import { nextTime } from '../src/queue/schedules.js';
import { holds } from './frames.js';
import { DAY_MINUTES, MINUTE_MS, vixieRuns, type WakeUp, wakeUps } from './vixie-model.js';
import { scaled } from '../../../../test/support/scale.js';
import { testRuns, testSeed } from '../../../../test/support/random.js';

const seed = testSeed();
const numRuns = testRuns(scaled(40, 100));
t.comment(`KVD_TEST_SEED=${seed}`);
t.setTimeout(200_000);

/** Each entry names a day on which the zone's UTC offset changes. */
const CHANGES: readonly (readonly [zone: string, day: string, what: string])[] = [
  ['Europe/Berlin', '2026-03-29', 'an hour forward'],
  ['Europe/Berlin', '2026-10-25', 'an hour back'],
  ['Australia/Lord_Howe', '2024-10-06', '30 minutes forward'],
  ['Australia/Lord_Howe', '2024-04-07', '30 minutes back'],
  ['America/Sao_Paulo', '2018-11-04', 'midnight is skipped'],
  ['America/Santiago', '2023-04-02', 'back from midnight into the day before'],
  ['America/Havana', '2023-11-05', 'midnight is repeated'],
  ['America/Nuuk', '2024-03-31', 'the gap ends at midnight'],
  ['America/St_Johns', '2010-11-07', 'back across midnight from 00:01'],
  ['Pacific/Chatham', '2024-09-29', 'forward at 02:45'],
  ['Antarctica/Troll', '2024-03-31', 'two hours forward'],
  ['Antarctica/Casey', '2016-10-22', 'three hours forward'],
  ['Antarctica/Casey', '2018-03-11', 'three hours back'],
  ['Pacific/Apia', '2011-12-30', 'a day is skipped'],
];

function field(
  value: fc.Arbitrary<number>,
  stepMax: number,
  names: readonly string[] = [],
): fc.Arbitrary<string> {
  const step = fc.integer({ min: 1, max: stepMax });
  const range = fc.tuple(value, value).map(([a, b]) => `${Math.min(a, b)}-${Math.max(a, b)}`);
  const single = fc
    .tuple(value, fc.boolean())
    .map(([each, isNamed]) => (isNamed && names[each]) || `${each}`);
  const stepped = fc.tuple(fc.oneof(fc.constant('*'), range, single), step).map((parts) => parts.join('/'));
  const item = fc.oneof(single, single, range, stepped, fc.constant('*'));
  return fc.array(item, { minLength: 1, maxLength: 2 }).map((items) => items.join());
}

const between = (min: number, max: number): fc.Arbitrary<number> => fc.integer({ min, max });
const minute = field(fc.oneof(fc.constantFrom(0, 1, 15, 30, 45, 59), between(0, 59)), 60);
const hour = field(fc.oneof(fc.constantFrom(0, 1, 2, 3, 23), between(0, 23)), 24);
const day = field(between(1, 31), 31);
const month = field(between(1, 12), 12, ['', 'jan', 'FEB', 'Mar', 'apr']);
const weekday = field(between(0, 7), 7, ['sun', 'MON', 'Tue', 'wed', 'thu', 'fri', 'sat']);
const often = (text: string, other: fc.Arbitrary<string>): fc.Arbitrary<string> =>
  fc.oneof(fc.constant(text), fc.constant(text), other);
const joined = (...fields: fc.Arbitrary<string>[]): fc.Arbitrary<string> =>
  fc.tuple(...fields).map((parts) => parts.join(' '));

function agreesWithModel(
  cron: string,
  timeZone: string,
  times: readonly WakeUp[],
  starts: readonly number[],
): void {
  const runs = vixieRuns(cron, times, Math.max(...starts));
  const lastMs = times.at(-1)?.atMs ?? 0;
  for (const afterMs of starts) {
    const next = nextTime({ cron, timeZone }, afterMs);
    const found = next.kind === 'at' && next.atMs <= lastMs ? next.atMs : undefined;
    const expected = runs.find((atMs) => atMs > afterMs);
    assert.equal(found, expected, `'${cron}' in ${timeZone} after ${new Date(afterMs).toJSON()}`);
  }
}

for (const [timeZone, date, what] of CHANGES)
  t.test(`${timeZone}: ${what}`, async (t) => {
    const fromMs = Date.parse(date) - 5 * DAY_MINUTES * MINUTE_MS;
    const times = wakeUps(timeZone, fromMs, 7 * DAY_MINUTES);
    const change = times.find(({ clock }, index) => clock !== (times[0]?.clock ?? 0) + index);
    t.ok(change, 'the clocks change');
    const changeMs = change?.atMs ?? 0;
    const nearChange = fc
      .tuple(between(-300, 300), between(-1, 1))
      .map(([minutes, ms]) => changeMs + minutes * MINUTE_MS + ms);
    const cron = joined(minute, hour, often('*', day), often('*', month), often('*', weekday));
    const property = fc.property(cron, fc.array(nearChange, { minLength: 10 }), (text, starts) =>
      agreesWithModel(text, timeZone, times, [fromMs, changeMs - 1, changeMs, ...starts]),
    );
    await holds(t, property, { seed, numRuns });
  });

t.test('the day fields agree with the model over four years', async (t) => {
  // Midnights are enough for these expressions. The model treats each one as a clock correction.
  const times = Array.from({ length: 4 * 366 }, (_, index): WakeUp => {
    const atMs = Date.UTC(2027, 0, 1 + index);
    return { atMs, clock: Math.round(atMs / MINUTE_MS) };
  });
  const starts = fc.array(fc.constantFrom(...times.map(({ atMs }) => atMs)), { minLength: 10 });
  const property = fc.property(joined(day, month, weekday), starts, (days, from) =>
    agreesWithModel(`0 0 ${days}`, 'UTC', times, from),
  );
  await holds(t, property, { seed, numRuns: 5 * numRuns });
});

t.test('seconds, years, L, W, #, + and ? have the same meaning as in croner', async (t) => {
  const list = (...items: string[]): fc.Arbitrary<string> =>
    fc.subarray(items, { minLength: 1, maxLength: 2 }).map((some) => some.join());
  const cron = joined(
    list('0', '*/20', '59', '10-12'),
    list('0', '?', '59'),
    list('0', '23'),
    often('?', list('L', 'lw', '1W', '15w', '30W', '31W', '29', '2-8')),
    list('*', '2', 'may-aug'),
    often('*', list('+MON', '5L', 'fri#l', '7#2', '1#5', '1-3#1', 'sat-sun', '2')),
    often('*', list('2028', '2030-2034', '*/4', '2027-2040/3', '?')),
  );
  const property = fc.property(cron, between(1.79e9, 1.95e9), (text, seconds) => {
    const expected = new Cron(text, { utcOffset: 0 }).nextRun(new Date(seconds * 1000));
    assert.deepEqual(
      nextTime({ cron: text }, seconds * 1000),
      expected === null ? { kind: 'never' } : { kind: 'at', atMs: expected.getTime() },
    );
  });
  await holds(t, property, { seed, numRuns: 5 * numRuns });
});
