/** The log's time, timers, and the tasks of whileLeader(). */
import { once } from 'node:events';
import { json } from 'node:stream/consumers';
import type { ApplyContext, Log, Machine, Timer } from '@kvd/log-library';
import { test } from 'tap';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

type Command = { readonly set: string; readonly inMs: number } | { readonly fire: string };

class Alarms implements Machine<Command, number> {
  alarms: Record<string, number> = {};
  /** How long after its time each alarm was fired. */
  lateMs: Record<string, number> = {};

  apply(command: Command, { timeMs }: ApplyContext): number {
    if ('set' in command) this.alarms[command.set] = timeMs + command.inMs;
    else if (command.fire in this.alarms) {
      this.lateMs[command.fire] = timeMs - (this.alarms[command.fire] as number);
      delete this.alarms[command.fire];
    }
    return timeMs;
  }

  nextTimer(): Timer<Command> | undefined {
    const [first] = Object.entries(this.alarms).sort((a, b) => a[1] - b[1]);
    return first && { atMs: first[1], command: { fire: first[0] } };
  }

  snapshot(): Uint8Array[] {
    return [Buffer.from(JSON.stringify(this))];
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    Object.assign(this, await json(chunks));
  }
}

async function leaderOf<L extends Pick<Log, 'isLeader'>>(logs: readonly L[]): Promise<L> {
  await until(() => logs.some(({ isLeader }) => isLeader));
  return logs.find(({ isLeader }) => isLeader) as L;
}

test('timers survive a failover, are never early, and add nothing else to the log', async (t) => {
  const { openThree } = await logCluster(t, 3);
  const machines = [new Alarms(), new Alarms(), new Alarms()];
  const logs = await openThree((id) => machines[id - 1] as Alarms);
  await Promise.all(
    Array.from({ length: 20 }, (_, i) => logs[0].submit({ set: `a${i}`, inMs: 1000 }, PATIENT)),
  );
  await logs[0].submit({ set: 'far', inMs: 86_400_000 }, PATIENT);
  const leader = await leaderOf(logs);
  await leader.close();
  const survivor = logs[leader.id % 3] as Log<Command, number>;
  const { alarms, lateMs } = machines[survivor.id - 1] as Alarms;
  await until(() => Object.keys(lateMs).length === 20);
  t.ok(Object.values(lateMs).every((ms) => ms >= 0));
  t.strictSame(Object.keys(alarms), ['far']);
  t.ok((await survivor.status()).index <= 42, 'at most one command is repeated');
});

test('a timer that is never cleared is repeated less and less often', async (t) => {
  const { open } = await logCluster(t, 1);
  const machine = Object.assign(new Counter(), { nextTimer: () => ({ atMs: 0, command: 1 }) });
  await open(machine);
  await until(() => machine.applied.length >= 5);
  const [first = 0, , , , fifth = 0] = machine.applied.map(({ timeMs }) => timeMs);
  t.ok(fifth - first >= 1400, `${fifth - first} ms`);
});

test('an invalid timer stops the replica with an error', async (t) => {
  const { open } = await logCluster(t, 1);
  const machine = new Counter();
  const log = await open(
    Object.assign(machine, { nextTimer: () => (machine.state.total ? 5 : undefined) as never }),
  );
  const failed = once(log, 'error');
  await log.submit(1);
  t.match((await failed)[0], { code: 'KVD_MACHINE_FAILED', message: /nextTimer\(\) failed after index 1/ });
});

test('the time of a cluster of one goes on after its clock was set back', async (t) => {
  const { open } = await logCluster(t, 1);
  const machine = new Alarms();
  const log = await open(machine);
  const { now } = Date;
  const restore = t.capture(Date, 'now', () => now() + 86_400_000).restore;
  const aheadMs = await log.submit({ set: 'a', inMs: 500 });
  restore();
  t.ok(aheadMs > now() + 86_000_000);
  await until(() => 'a' in machine.lateMs);
  t.ok((await log.submit({ fire: 'none' })) >= aheadMs + 500);
});

test("a leader's task has the commands of its predecessor, and ends before the next begins", async (t) => {
  const { openThree } = await logCluster(t, 3);
  const machines = [new Counter(), new Counter(), new Counter()];
  const logs = await openThree((id) => machines[id - 1] as Counter);
  const [first] = logs;
  await first.submit(7, PATIENT);
  await first.transferLeadership(1, PATIENT);
  const events: string[] = [];
  let release = (): void => undefined;
  const stops = logs.map((log) =>
    log.whileLeader(async (signal) => {
      events.push(`${log.id} starts with ${machines[log.id - 1]?.state.total}`);
      await once(signal, 'abort');
      if (log === first) await new Promise<void>((resolve) => (release = resolve));
      events.push(`${log.id} ends`);
    }),
  );
  const untilLast = (event: string) => until(() => events.at(-1) === event);
  await untilLast('1 starts with 7');
  await first.submit(1, PATIENT);
  await first.transferLeadership(2, PATIENT);
  await untilLast('2 starts with 8');
  await first.transferLeadership(1, PATIENT);
  await first.submit(1, PATIENT);
  await untilLast('2 ends');
  t.equal(events.filter((event) => event.startsWith('1 starts')).length, 1);
  release();
  await untilLast('1 starts with 9');
  t.equal(events.at(-2), '1 ends');
  for (const stop of stops) stop();
  await until(() => {
    release();
    return events.at(-1) === '1 ends';
  });
});

test('a task goes on through a change of members', async (t) => {
  const [first, , third] = await (await logCluster(t, 3)).openThree(() => new Counter());
  await first.submit(1, PATIENT);
  await first.transferLeadership(1, PATIENT);
  const signals: AbortSignal[] = [];
  let elections = 0;
  first.whileLeader((signal) => void signals.push(signal));
  await until(() => signals.length > 0);
  first.on('leadership', () => (elections += 1));
  await first.removeMember(third.id, PATIENT);
  await first.submit(1, PATIENT);
  t.ok(signals[0]?.aborted === false || elections > 0);
});

test('a task that throws is reported and started again, and close() fires its signal', async (t) => {
  const { open } = await logCluster(t, 1);
  const log = await open(new Counter());
  t.throws(() => log.whileLeader('task' as never), { code: 'KVD_BAD_REQUEST' });
  const warned = once(process, 'warning');
  const signals: AbortSignal[] = [];
  log.whileLeader((signal) => {
    if (signals.push(signal) === 1) throw new Error('no route to the mail server');
  });
  t.match((await warned)[0].message, 'no route to the mail server');
  await until(() => signals.length === 2);
  t.notOk(signals[1]?.aborted);
  await log.close();
  t.ok(signals[1]?.aborted);
  t.throws(() => log.whileLeader(() => undefined), { code: 'KVD_CLOSED' });
});
