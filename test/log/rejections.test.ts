/** A load in which the machine rejects half of the commands, while a replica is away and when it returns. */
import { statSync } from 'node:fs';
import { json } from 'node:stream/consumers';
import { type Log, openLog, Rejection, storedEntries } from '@kvd/log-library';
import { test } from 'tap';
import { backupOf, filesOf } from './support/closed-logs.js';
import { logCluster, PATIENT, until } from './support/counter-logs.js';

/** More rejections than one message of votes holds. */
const COMMANDS = 80_000;
const TAKEN = new Rejection('taken');

class Seats {
  count = 0;

  apply(seat: number): void {
    if (seat % 2 === 1) throw TAKEN;
    this.count += 1;
  }

  snapshot(): Uint8Array[] {
    return [Buffer.from(String(this.count))];
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.count = (await json(chunks)) as number;
  }
}

async function submitAll(log: Log<number, void>, seatOf: (at: number) => number): Promise<void> {
  for (let done = 0; done < COMMANDS; done += 10_000)
    await Promise.allSettled(Array.from({ length: 10_000 }, (_, at) => log.submit(seatOf(at), PATIENT)));
}

test('catching up on rejections takes about as much processor time as on acceptances', async (t) => {
  const { open, openThree } = await logCluster(t, 3);
  const [leader, , third] = await openThree(() => new Seats());
  let follower = third;
  await leader.transferLeadership(1, PATIENT);
  const costsUs: number[] = [];
  for (const seatOf of [() => 0, (at: number) => at]) {
    (await follower.backup(PATIENT)).destroy();
    await follower.close();
    await submitAll(leader, seatOf);
    const start = process.threadCpuUsage();
    follower = await open(new Seats(), 3);
    await follower.read(() => undefined, PATIENT);
    costsUs.push(process.threadCpuUsage(start).user);
  }
  const [accepted = 0, rejected = 0] = costsUs;
  t.ok(rejected < 4 * accepted, `${rejected} µs against ${accepted} µs`);
});

test('votes that an outage keeps open are journaled once, outlast a restart, and are agreed afterward', async (t) => {
  const { optionsOf, dataOf } = await logCluster(t, 3, { retainBytes: 2 ** 30 });
  const { peers } = optionsOf(1) as { peers: Record<number, string> };
  const open = (id: number) =>
    openLog({ ...optionsOf(id), peers: { ...peers, 3: `${peers[3]}/witness` }, machine: new Seats() });
  const [first, second, third] = await Promise.all([open(1), open(2), open(3)]);
  await using _witness = third;
  await second.submit(0, PATIENT);
  await first.transferLeadership(1, PATIENT);
  await second.close();
  await submitAll(first, (at) => at);
  const journalAfterSnapshot = async () => {
    await first.submit(0, PATIENT);
    await backupOf({ backup: () => first.backup({ ...PATIENT, stale: true }) } as never);
    return filesOf(dataOf(1), 'snapshots', /^applied-/).filter((file) => statSync(file).size > 50_000);
  };
  const journal = await journalAfterSnapshot();
  t.equal(journal.length, 1);
  t.strictSame(await journalAfterSnapshot(), journal);
  await first.close();
  await using reopened = await open(1);
  await using _returned = await open(2);
  await until(async () => {
    await reopened.submit(0, PATIENT);
    (await reopened.backup(PATIENT)).destroy();
    return filesOf(dataOf(1), 'snapshots', /^applied-/).every((file) => !journal.includes(file));
  });
  await reopened.close();
  let rejections = 0;
  for await (const { rejected } of storedEntries({ data: dataOf(1) })) rejections += Number(rejected);
  t.equal(rejections, COMMANDS / 2);
});
