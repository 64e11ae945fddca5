/** Learners, each member's lag, and metrics. */
import { rmSync } from 'node:fs';
import type { Log } from '@kvd/log-library';
import { test } from 'tap';
import { until } from '../support/kvd-process.js';
import { closeToGrow, Counter, Counters, freeAddress, PATIENT } from './support/counters.js';

type CounterLog = Log<number, number>;

const lagsAt = async (log: CounterLog) => (await log.status()).members.map(({ lagCommands }) => lagCommands);
const rolesAt = async (log: CounterLog) => (await log.status()).members.map(({ role }) => role);

/** The samples of a page, by their names with labels. */
async function samplesAt(log: CounterLog): Promise<Record<string, number>> {
  const lines = (await log.metrics()).split('\n').filter((line) => line !== '' && !line.startsWith('# '));
  return Object.fromEntries(
    lines.map((line) => {
      const [, name, value] = /^(\w+\{(?:\w+="[^"]*",?)+\}) ([\d.e+-]+)$/.exec(line) ?? [];
      if (name === undefined) throw new Error(`not a sample: ${line}`);
      return [name, Number(value)];
    }),
  );
}

test('a learner serves calls, survives restarts and a lost disk, and is promoted', async (t) => {
  const logs = new Counters(t);
  const listen = await freeAddress();
  const voterOptions = { listen, electionTimeoutMs: 200 };
  const learnerOptions = { id: 2, listen: await freeAddress(), join: listen, electionTimeoutMs: 200 };
  let voter = await logs.open('voter', voterOptions);
  await voter.submit(1);
  voter = await logs.open('voter', { ...voterOptions, ...(await closeToGrow(voter)) });
  const machine = new Counter();
  let learner = await logs.open('learner', { ...learnerOptions, machine });
  await voter.addMember(2, { learner: true });
  t.strictSame(await rolesAt(learner), ['voter', 'learner'], 'it knows that it is a member');
  await learner.addMember(2, { learner: true });
  t.equal(await learner.submit(1, PATIENT), 2);
  await voter.submit(1);
  t.equal(await learner.read(() => machine.total, PATIENT), 3);
  await until(async () => (await learner.status()).ready, 'the learner to be ready');
  await t.rejects(voter.addMember(1, { learner: true }), { code: 'KVD_MEMBERS_REFUSED', message: /votes/ });
  await t.rejects(voter.transferLeadership(2), { code: 'KVD_MEMBERS_REFUSED', message: /only a voter/ });

  await voter.close();
  await learner.close();
  learner = await logs.open('learner', learnerOptions);
  t.match(await learner.status(), { role: 'learner', ready: false, index: 3 });
  await learner.close();
  voter = await logs.open('voter', { ...voterOptions, join: learnerOptions.listen });
  t.equal(await voter.submit(1), 4, 'the voter needs no learner');

  rmSync(logs.path('learner'), { recursive: true });
  learner = await logs.open('learner', learnerOptions);
  t.equal(await learner.submit(1, PATIENT), 5);
  t.strictSame(await rolesAt(voter), ['voter', 'learner']);

  await learner.addMember(2);
  await learner.transferLeadership(2);
  await learner.close();
  learner = await logs.open('learner', learnerOptions);
  t.equal(await learner.submit(1, PATIENT), 6);
  t.strictSame(await rolesAt(learner), ['voter', 'voter']);
  for (const [options, message] of [
    [{ learner: 1 }, /true or false/],
    [{ lerner: true }, /no option 'lerner'/],
  ] as const)
    await t.rejects(voter.addMember(3, options as never), { code: 'KVD_BAD_REQUEST', message });
});

test('a learner never campaigns, although it is the first to miss a leader', async (t) => {
  const logs = new Counters(t);
  const voters = await logs.openThree();
  const join = voters.map(({ address }) => address ?? '');
  const learner = await logs.open('4', { id: 4, listen: await freeAddress(), join, electionTimeoutMs: 60 });
  await voters[0].addMember(4, { learner: true });
  await Promise.all(voters.map((voter) => voter.close()));
  const events: boolean[] = [];
  learner.on('leadership', (isLeader) => events.push(isLeader));
  await Promise.all(['1', '2'].map((name) => logs.open(name, { electionTimeoutMs: 2_000 })));
  t.equal(await learner.submit(1, PATIENT), 1);
  t.strictSame(events, []);
});

test('the leader knows how many commands each member lacks', async (t) => {
  const logs = new Counters(t);
  const [first, second, third] = await logs.openThree({ electionTimeoutMs: 3_000, slowLeaderMs: 0 });
  await first.transferLeadership(1);
  await Promise.all([1, 2, 3].map((amount) => first.submit(amount, PATIENT)));
  const untilLags = (log: CounterLog, lags: unknown[]) =>
    until(async () => String(await lagsAt(log)) === String(lags), `the lags ${lags.join()}`);
  await untilLags(first, [0, 0, 0]);
  t.strictSame(await lagsAt(second), [null, null, null]);

  await third.close();
  await Promise.all(Array.from({ length: 1_000 }, () => first.submit(1, PATIENT)));
  await untilLags(first, [0, 0, 1_000]);
  t.equal((await samplesAt(first))['kvd_machine_lag_commands{member="3",replica="1"}'], 1_000);

  await first.transferLeadership(2);
  await untilLags(second, [0, 0, null]);
  t.strictSame(await lagsAt(first), [null, null, null]);
  await logs.open('3');
  await untilLags(second, [0, 0, 0]);
});

test("each log in a process has metrics of its own, under the daemon's names", async (t) => {
  const logs = new Counters(t);
  const [first, second] = await logs.openThree();
  const alone = await logs.open('alone');
  await second.transferLeadership(2);
  for (const amount of [1, 2, 3]) await first.submit(amount, PATIENT);
  (await first.backup(PATIENT)).destroy();

  const samples = await samplesAt(first);
  t.has(samples, {
    'kvd_machine_index{replica="1"}': 3,
    'kvd_machine_snapshot_index{replica="1"}': 3,
    'kvd_machine_snapshot_failed{replica="1"}': 0,
    'kvd_machine_version{replica="1"}': 1,
    'kvd_members{role="voter",replica="1"}': 3,
    'kvd_disk_reserve_used{replica="1"}': 0,
  });
  for (const name of [
    'kvd_leader_changes_total{replica="1"}',
    'kvd_applied_through_slot{replica="1"}',
    'kvd_log_write_seconds_bucket{le="+Inf",replica="1"}',
    'kvd_log_written_bytes_total{replica="1"}',
    'kvd_peer_bytes_total{peer="2",direction="in",replica="1"}',
    'kvd_data_bytes{replica="1"}',
  ])
    t.ok((samples[name] ?? 0) > 0, name);
  await until(
    async () => (await samplesAt(first))['kvd_state_flush_seconds_count{replica="1"}'] !== 0,
    'the flush',
  );
  t.has(await samplesAt(alone), {
    'kvd_machine_index{replica="1"}': 0,
    'kvd_ready{replica="1"}': 1,
    'kvd_role{role="leader",replica="1"}': 1,
    'kvd_elections_won_total{replica="1"}': 1,
  });
  await t.rejects((alone.metrics as (options: object) => Promise<string>)({ format: 'json' }), {
    code: 'KVD_BAD_REQUEST',
  });
  await alone.close();
  await t.rejects(alone.metrics(), { code: 'KVD_CLOSED' });
});
