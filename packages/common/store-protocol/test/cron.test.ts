/** Cron expressions and time zones: known edge cases, validation errors and cost. */
import t from 'tap';
import { boundedCache } from '../src/cron/bounded-cache.js';
import { CRON_FIELD_ITEMS_MAX, CRON_LENGTH_MAX } from '../src/limits.js';
import { checkTimetable, checkUnambiguousZone, nextTime, type Timetable } from '../src/queue/schedules.js';

const NOW_MS = Date.parse('2026-06-01T00:00Z');
const BERLIN = 'Europe/Berlin';

/** All times are in UTC. */
type Case = readonly [what: string, cron: string, timeZone: string, after: string, runs: string];

// biome-ignore format: a table
const CASES: readonly Case[] = [
  ['a list is a fixed time in spring', '30 2,14 * * *', BERLIN, '2026-03-28T14:00', '2026-03-29T01:00 2026-03-29T12:30'],
  ['and in autumn', '30 2,14 * * *', BERLIN, '2026-10-24T14:00', '2026-10-25T00:30 2026-10-25T13:30'],
  ['so is a range with a step', '0 0-23/2 * * *', BERLIN, '2026-03-28T23:30', '2026-03-29T01:00 2026-03-29T02:00'],
  ['several skipped times give one run', '0,30 2,3 * * *', BERLIN, '2026-03-29T00:00', '2026-03-29T01:00 2026-03-29T01:30'],
  ['a gap that ends at midnight', '30 23 * * *', 'America/Nuuk', '2024-03-30T12:00', '2024-03-31T01:00 2024-04-01T00:30'],
  ['a day without midnight', '0 0 1 4 11 *', 'America/Sao_Paulo', '2018-11-04T02:00', '2018-11-04T03:00'],
  ['a day of 23 hours', '0 12 * * 0', BERLIN, '2022-03-24T11:00', '2022-03-27T10:00'],
  ['a wildcard in the repeated hour', '*/30 * * * *', 'Australia/Melbourne', '2024-04-06T15:00', '2024-04-06T15:30 2024-04-06T16:00 2024-04-06T16:30'],
  ['every second while the clocks go back', '* * * * * *', 'Europe/Vienna', '2025-10-26T00:59:58', '2025-10-26T00:59:59 2025-10-26T01:00 2025-10-26T01:00:01'],
  ['@hourly is a wildcard', '@hourly', BERLIN, '2026-10-24T23:30', '2026-10-25T00:00 2026-10-25T01:00'],
  ['@daily is a fixed time', '@daily', 'America/Havana', '2023-11-04T12:00', '2023-11-05T04:00 2023-11-06T05:00'],
  ['the repeated hour of the last matching day', '0 */30 2 25 10 * 2026', BERLIN, '2026-10-25T00:30', '2026-10-25T01:00 2026-10-25T01:30 never'],
  ['a wildcard that is skipped for years', '*/30 0 * 9 0#1', 'America/Santiago', '2024-10-01T00:00', '2030-09-01T04:00'],
  ['the first Sunday', '0 0 1-7 * */7', 'UTC', '2026-06-01T00:00', '2026-06-07T00:00 2026-07-05T00:00'],
  ['either day field', '0 0 13 * fri', 'UTC', '2026-06-06T00:00', '2026-06-12T00:00 2026-06-13T00:00'],
  ['a step without a range', '5/15 * * * *', 'UTC', '2026-06-01T00:40', '2026-06-01T00:50 2026-06-01T01:05'],
  ['a step that misses 7', '0 9 * * 2/2', 'UTC', '2026-06-06T10:00', '2026-06-09T09:00'],
  ['a step that reaches 7', '0 9 * * 1-7/2', 'UTC', '2026-06-05T10:00', '2026-06-07T09:00 2026-06-08T09:00'],
  ['a range to Sunday', '0 30 2 ? * SAT-SUN', 'UTC', '2026-06-01T00:00', '2026-06-06T02:30 2026-06-07T02:30 2026-06-13T02:30'],
  ['7 with #', '0 0 0 * * 7#2', 'UTC', '2026-06-01T00:00', '2026-06-14T00:00'],
  ['weekdays on a leap day', '0 * * * 1-5', 'UTC', '2016-02-29T11:00', '2016-02-29T12:00'],
  ['a weekday at the end of a month', '1 0 * * tue', 'UTC', '2016-05-24T01:02:50', '2016-05-31T00:01'],
  ['a Sunday that is a leap day, 40 years on', '0 0 29 2 */7', 'UTC', '2088-03-01T00:00', '2128-02-29T00:00'],
  ['$ is the last day', '0 0 $ * *', 'UTC', '2028-02-01T00:00', '2028-02-29T00:00'],
  ['a step of years without a range', '0 0 0 1 1 * 2027/5', 'UTC', '2027-06-01T00:00', '2032-01-01T00:00'],
  ['white space and case', ' @WEEKLY\n', '', '2026-06-01T00:00', '2026-06-07T00:00'],
  ['a local date runs once', '2030-01-31T07:00:00', BERLIN, '2026-06-01T00:00', '2030-01-31T06:00 never'],
  ['a date with an offset', '2030-01-31T07:00:00+02:00', BERLIN, '2026-06-01T00:00', '2030-01-31T05:00 never'],
  ['a stored abbreviation keeps its meaning', '0 7 * * *', 'BST', '2026-06-01T00:00', '2026-06-01T01:00'],
  ['a long list', `${'5,'.repeat(5_000)}6 0 * * *`, 'UTC', '2026-06-01T00:00', '2026-06-01T00:05 2026-06-01T00:06'],
];

t.test('next run times are correct in known edge cases', async (t) => {
  for (const [what, cron, timeZone, after, runs] of CASES) {
    let afterMs = Date.parse(`${after}Z`);
    const found = runs.split(' ').map(() => {
      const next = nextTime({ cron, timeZone }, afterMs);
      if (next.kind !== 'at') return next.kind;
      afterMs = next.atMs;
      return new Date(afterMs).toJSON().replace(/(:00)?\.000Z/, '');
    });
    t.equal(found.join(' '), runs, what);
  }
});

t.test('an unknown time zone is distinguished from a schedule that never runs', async (t) => {
  for (const cron of ['0 7 * * *', '2030-01-31T07:00:00'])
    for (const timeZone of ['Mars/Olympus', 'x'.repeat(1_000_000)])
      t.same(nextTime({ cron, timeZone }, NOW_MS), { kind: 'unknown-time-zone' });
  t.same(nextTime({ cron: '61 * * * *', timeZone: 'Mars/Olympus' }, NOW_MS), { kind: 'never' });
});

t.test('a validation error names its cause', async (t) => {
  const refusals: readonly (readonly [unknown, RegExp])[] = [
    [{ cron: '0 0 30 2 *' }, /^invalid cron expression '0 0 30 2 \*': it never matches a date$/],
    [{ cron: '0 0 0 1 1 * 2020' }, /only dates in the past/],
    [{ cron: '* 2 * 3 0#L', timeZone: BERLIN }, /daylight saving skips in Europe\/Berlin/],
    [{ cron: '61 * * * *' }, /minute field '61'.*0-59/],
    [{ cron: '61/5 * * * *' }, /minute field '61\/5'.*0-59/],
    [{ cron: '0 0 * * monday' }, /day-of-week field 'monday'.*SUN-SAT/],
    [{ cron: '0 22-2 * * *' }, /hour field '22-2'.*two ranges/],
    [{ cron: '*/90 * * * *' }, /step.*everyMs/],
    [{ cron: '*/0 * * * *' }, /at least 1/],
    [{ cron: '0 0 * * 1#6' }, /1 to 5/],
    [{ cron: '0 0 L-3 * *' }, /L and LW/],
    [{ cron: '0 0 1-3W * *' }, /W must follow/],
    [{ cron: '0 0 0 * * * 10000' }, /year field/],
    [{ cron: '0 7 * *' }, /expected 5 fields.*found 4/],
    [{ cron: '' }, /found 0/],
    [{ cron: '@reboot' }, /nicknames are @yearly/],
    [{ cron: 'CRON_TZ=UTC 0 7 * * *' }, /separate option/],
    [{ cron: '07:30' }, /'30 7 \* \* \*'/],
    [{ cron: '2020-01-01T00:00:00' }, /in the past/],
    [{ cron: '1'.repeat(CRON_LENGTH_MAX + 1) }, /^.{0,150}the limit is 16000$/],
    [{ cron: `0 0 0 * * * ${Array.from({ length: 257 }, (_, index) => 2030 + index).join()}` }, /257 items/],
    [{ cron: '0 7 * * *', timeZone: 'PDT' }, /unknown time zone 'PDT'.*America\/Los_Angeles/],
    [{ cron: '0 7 * * *', timeZone: 120 }, /timeZone must be a string/],
    [{ cron: '0 7 * * *', tz: BERLIN }, /unknown option 'tz'/],
    [{ cron: '0 7 * * *', everyMs: 5 }, /either/],
    ['0 7 * * *', /^a schedule has either/],
  ];
  for (const [timetable, message] of refusals)
    t.throws(() => checkTimetable(timetable as Timetable, NOW_MS), { code: 'KVD_BAD_REQUEST', message });
});

t.test(
  'an ambiguous time zone abbreviation is rejected unless the stored schedule already uses it',
  async (t) => {
    const check = (timeZone: string, stored?: string) => () =>
      checkUnambiguousZone({ cron: '0 7 * * *', timeZone }, stored);
    t.throws(check('BST'), { code: 'KVD_BAD_REQUEST', message: /ambiguous.*Europe\/London/ });
    t.throws(check('ist', '{"timeZone":"BST"}'), { message: /Asia\/Kolkata/ });
    t.throws(check('CST', 'null'), { message: /America\/Chicago/ });
    t.doesNotThrow(check('BST', '{"timeZone":"BST"}'));
    for (const name of ['UTC', 'GMT', 'CET', 'EST', 'JST', 'Etc/GMT+5']) t.doesNotThrow(check(name), name);
  },
);

t.test('no cron expression is expensive to evaluate', async (t) => {
  const many = (item: (index: number) => string): string =>
    Array.from({ length: CRON_FIELD_ITEMS_MAX }, (_, index) => item(index)).join();
  const wide = many((index) => `${index % 16}-${44 + (index >> 4)}`);
  const expensive = [
    '0 0 30 2 *',
    '* * * 31W 2,4,6,9,11 *',
    '* * * 1 * +1#2 1-9999',
    '0 0 0 29 2 * 2001/2',
    '* * 2 * 3 0#L',
    `${wide} ${wide} 0 30 2 * ${many((index) => `${index + 1}-9999/2`)}`,
    `0 0 * * ${many((index) => `${index}-sun-sun-sun`)}`,
    `0 0 * * ${'-sun'.repeat(3_900)}`,
    `0 0 0 30 2 * ${'*,'.repeat(7_000)}*`,
    `${'1,'.repeat(500_000)}1 * * * *`,
    `1:${'('.repeat(15_000)}`,
  ];
  for (const cron of expensive) {
    // The spaces defeat the cache. Processor time does not depend on the load, and a search of all years takes 250 ms.
    const costsMs = Array.from({ length: 8 }, (_, spaces) => {
      const start = process.cpuUsage();
      nextTime({ cron: cron + ' '.repeat(spaces), timeZone: BERLIN }, NOW_MS);
      const { user, system } = process.cpuUsage(start);
      return (user + system) / 1_000;
    });
    const costMs = Math.min(...costsMs);
    t.ok(costMs < 100, `${cron.slice(0, 30)}: ${costMs.toFixed(2)} ms`);
  }
});

t.test('the cache computes a key once and evicts the oldest entry', async (t) => {
  const computed: string[] = [];
  const cache = boundedCache(2, (key) => {
    computed.push(key);
    return null;
  });
  for (const key of 'ababcba') cache(key);
  t.equal(computed.join(''), 'abca');
});
