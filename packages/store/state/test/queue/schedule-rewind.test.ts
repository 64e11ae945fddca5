/** The state machine and the leader's timers plan a schedule again after the clock was ahead (JOBS.md, J13), or by other time zone data. */
import { decodeCommand, type NextTime, nextTime, op, type Timetable, versionOf } from '@kvd/store-protocol';
import { test } from 'tap';
import { LeaderQueueTimers } from '../../../service/src/leadership/queue-timers.js';
import { bytes, text } from '../helpers.js';
import { startQueues } from './workflow-fixture.js';

const KEY = 'kvd/queue/q/schedule/s';
const HOUR_MS = 3_600_000;
const YEAR_MS = 365 * 24 * HOUR_MS;
const at = (time: string): number => Date.parse(`2040-01-${time}Z`);

async function withSchedule(timetable: Timetable) {
  const { cluster, commit, ids } = await startQueues(100, versionOf('schedule-rewind'));
  /** Sets the clock, and ticks until the leader proposes nothing. Returns the schedule's next run. */
  const setClock = async (wallMs: number, leadersNextTime = nextTime): Promise<number> => {
    cluster.wallMs = wallMs;
    for (let ticks = 0; ticks < 10; ticks += 1) {
      const commands: Uint8Array[] = [];
      const timers = new LeaderQueueTimers(
        cluster.state,
        leadersNextTime,
        (command) => commands.push(command),
        { event: () => undefined } as never,
        (error) => {
          throw error;
        },
      );
      timers.tick(cluster);
      if (commands.length === 0)
        return JSON.parse(text(cluster.state.get(bytes(KEY))?.value ?? bytes(''))).nextMs;
      for (const command of commands) await cluster.as('', decodeCommand(command));
    }
    throw new Error('the leader never runs out of work');
  };
  await commit(op.put(KEY, JSON.stringify(timetable)));
  return { cluster, commit, setClock, runs: () => ids('running') };
}

for (const timetable of [{ everyMs: 1_000 }, { cron: '* * * * * *' }]) {
  test(`${JSON.stringify(timetable)} follows the corrected clock, also after a restart`, async (t) => {
    const { cluster, setClock, runs } = await withSchedule(timetable);
    await setClock(at('10T06:00:00'));
    await setClock(at('10T06:00:00') + YEAR_MS);
    await cluster.reload();
    t.equal(await setClock(at('10T06:00:30')), at('10T06:00:31'));
    t.equal(runs().length, 1, 'planning adds no job');
    await setClock(at('10T06:00:31'));
    t.equal(runs().at(-1), 's@2040-01-10T06:00:31.000Z');
  });

  test(`${JSON.stringify(timetable)} waits out a step of up to a minute`, async (t) => {
    const { setClock } = await withSchedule(timetable);
    await setClock(at('10T06:01:00'));
    t.equal(await setClock(at('10T06:00:00')), at('10T06:01:01'));
  });
}

test('a daily job that a wrong clock has started early does not run again on that day', async (t) => {
  const { setClock, runs } = await withSchedule({ cron: '0 7 * * *' });
  await setClock(at('10T06:00:00'));
  await setClock(at('10T06:00:00') + YEAR_MS);
  t.equal(await setClock(at('10T06:10:00')), at('11T07:00:00'));
  t.same(runs(), ['s@2040-01-10T07:00:00.000Z']);
});

test('a single run in the distant future keeps its time', async (t) => {
  const { setClock } = await withSchedule({ cron: '2040-01-31T07:00:00' });
  await setClock(at('20T06:00:00'));
  t.equal(await setClock(at('10T06:00:00')), at('31T07:00:00'));
});

test('a cron schedule of release 0.7.0 is planned again by its latest run', async (t) => {
  const { commit, setClock } = await withSchedule({ cron: '0 7 * * *' });
  const times = { lastMs: at('20T07:00:00'), nextMs: at('21T07:00:00') };
  await commit(op.put(KEY, JSON.stringify({ cron: '0 7 * * *', ...times })));
  t.equal(await setClock(at('10T06:00:00')), at('10T07:00:00'));
});

test('a run that was proposed just before the clock went back is not skipped', async (t) => {
  const { cluster, setClock } = await withSchedule({ cron: '0 7 * * *' });
  const atMs = await setClock(at('10T06:30:00'));
  cluster.wallMs = at('10T06:00:00');
  const times = [{ queue: 'q', id: 's', atMs, nextMs: at('11T07:00:00') }];
  await cluster.as('', { type: 'tend-queues', queues: [], times });
  t.equal(await setClock(cluster.wallMs), atMs);
});

/** A leader in whose time zone data the schedule's zone has the offset of `timeZone`. */
const withData =
  (timeZone: string): NextTime =>
  ({ cron }, afterMs) =>
    nextTime({ cron, timeZone }, afterMs);

for (const [zone, secondMs] of [
  ['Etc/GMT+1', at('11T08:00:00')],
  ['Etc/GMT-1', at('11T06:00:00')],
] as const)
  test(`a daily job runs once on the day when a leader takes over whose data say ${zone}`, async (t) => {
    const { setClock, runs } = await withSchedule({ cron: '0 7 * * *', timeZone: 'Europe/London' });
    t.equal(await setClock(at('10T01:00:00')), at('10T07:00:00'));
    t.equal(await setClock(at('10T07:00:00'), withData(zone)), secondMs);
    t.equal(runs().length, 1);
  });

test('other time zone data neither repeat a single run, nor skip the next of frequent ones', async (t) => {
  const once = await withSchedule({ cron: '2040-01-10T07:00:00', timeZone: 'Europe/London' });
  await once.setClock(at('10T01:00:00'));
  t.equal(await once.setClock(at('10T07:00:00'), withData('Etc/GMT+1')), null);
  const often = await withSchedule({ cron: '0 */3 * * *', timeZone: 'Europe/London' });
  await often.setClock(at('10T05:00:00'));
  t.equal(await often.setClock(at('10T06:00:00'), withData('Etc/GMT-1')), at('10T08:00:00'));
});
