/** The drill of docs/examples/reservations.mjs on the installed package: timers, readers, an outbox and a recovery. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import t, { type Test } from 'tap';
import { EventReader } from './support/event-reader.js';
import { ExampleCluster, installProject } from './support/example-cluster.js';
import { ExampleLoad } from './support/example-load.js';

const SHORT_HOLD_MS = 400;
const LONG_HOLD_MS = 3_600_000;
const BOOKINGS = 150;
/** The log's time is an estimate of the clock that this test shares with the replicas. */
const CLOCK_ERROR_MS = 50;
const REFUSAL = 'the webhook responded with 503';

interface Command {
  type: 'hold' | 'book' | 'expire' | 'sent';
  seat: string;
  timeMs: number;
  forMs: number;
}

/** Drops repeated keys, as the guide asks of a receiver. It responds with 503 while it is not available. */
async function startReceiver(
  t: Test,
  isAvailable: () => boolean,
): Promise<{ url: string; seatsByKey: Map<unknown, string> }> {
  const seatsByKey = new Map<unknown, string>();
  const server = createServer((request, response) => {
    const isRefused = !isAvailable();
    json(request).then(
      (body) => {
        if (!isRefused) seatsByKey.set(request.headers['idempotency-key'], (body as Command).seat);
        response.writeHead(isRefused ? 503 : 204).end();
      },
      () => response.destroy(),
    );
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, seatsByKey };
}

t.test('reservations survive killed leaders and the loss of two disks', async (t) => {
  const program = path.join(installProject(t), 'reservations.mjs');
  // A leader may be killed before it reads a refusal, so the receiver refuses until one has been reported.
  const receiver = await startReceiver(t, () => cluster.stderr.includes(REFUSAL));
  const cluster: ExampleCluster = await ExampleCluster.start(t, program, [
    '--snapshotSlots=20',
    `--webhook=${receiver.url}`,
  ]);
  const readers = [1, 2, 3].map((id) => new EventReader<Command>(cluster, id));
  const seats = Array.from({ length: BOOKINGS }, (_, i) => `booked-c${i}`);
  for (const seat of seats)
    await cluster.submit(1, { type: 'hold', seat, customer: 'a', forMs: LONG_HOLD_MS }, seat);

  const holdOf = (seat: string) => ({ type: 'hold', seat, customer: 'b', forMs: SHORT_HOLD_MS });
  const holds = new ExampleLoad(cluster, holdOf, 2);
  const unbooked = [...seats];
  /** The next fault comes while the confirmations of these bookings are being sent. */
  async function bookMore(at: number): Promise<void> {
    await holds.untilMore(30);
    const bookings = unbooked.splice(0, BOOKINGS / 5).map((seat) => ({ type: 'book', seat, customer: 'a' }));
    await Promise.all(bookings.map((booking) => cluster.submit(at, booking)));
  }

  for (let round = 0; round < 3; round++) {
    const leader = await cluster.untilVoting();
    await bookMore(leader);
    await cluster.kill(leader);
    await holds.untilMore(30);
    await cluster.start(leader);
  }

  t.comment('two disks are destroyed');
  await bookMore(await cluster.untilVoting());
  const survivor = await cluster.untilVoting();
  const lost = [1, 2, 3].filter((id) => id !== survivor);
  await cluster.kill(...lost);
  await cluster.until(async () => (await cluster.status(survivor))?.ready === false, 'the quorum to be lost');
  await cluster.kill(survivor);
  for (const id of lost) cluster.wipe(id);
  t.ok(cluster.recover(survivor) > BOOKINGS);
  await cluster.startWith(
    survivor,
    `--listen=${cluster.addressOf(survivor)}`,
    `--join=${cluster.addressOf(survivor)}`,
  );
  for (const id of lost) {
    await cluster.startWith(id, `--listen=${cluster.addressOf(id)}`, `--join=${cluster.addressOf(survivor)}`);
    await cluster.addMember(survivor, id);
  }
  await bookMore(await cluster.untilVoting());
  await holds.stop();
  t.strictSame(holds.unexpectedErrors, []);

  const seatsAt = async (id: number) => Object.keys(await cluster.query<object>(id, 'seats')).sort();
  await cluster.until(async () => (await seatsAt(survivor)).length <= BOOKINGS, 'every hold to expire');
  for (const id of cluster.running) t.strictSame(await seatsAt(id), seats.toSorted(), `the seats at ${id}`);
  await cluster.until(() => new Set(receiver.seatsByKey.values()).size === BOOKINGS, 'every confirmation');
  t.equal(receiver.seatsByKey.size, BOOKINGS, 'each booking has one key');

  const index = (await cluster.status(survivor))?.index ?? 0;
  await cluster.until(() => readers.every(({ events }) => (events.at(-1)?.id ?? 0) >= index), 'the readers');
  const [history = [], ...others] = readers.map(({ events }) => events.filter(({ id }) => id <= index));
  for (const { events, replicas } of readers) {
    t.strictSame(
      events.filter(({ id }, i) => id !== (events[i - 1]?.id ?? 0) + 1).map(({ id }) => id > 1e15),
      [true],
      `no repetition, and no gap but that of the recovery, from replicas ${[...replicas].join(', ')}`,
    );
  }
  t.ok(
    readers.some(({ replicas }) => replicas.size > 1),
    'a reader has resumed at another replica',
  );
  for (const events of others)
    t.strictSame(
      events.map(({ data }) => data),
      history.map(({ data }) => data),
      'readers agree',
    );

  const held = history.filter(({ data }) => data.type === 'hold' && data.forMs === SHORT_HOLD_MS);
  t.strictSame(held.map(({ data }) => data.seat).sort(), [...holds.acknowledged.keys()].sort());
  const untilMs = new Map(held.map(({ data }) => [data.seat, data.timeMs + SHORT_HOLD_MS]));
  const early = history.filter(({ data: { type, seat, timeMs }, receivedAtMs }) => {
    const dueMs = untilMs.get(seat) ?? Number.POSITIVE_INFINITY;
    return type === 'expire' && (timeMs < dueMs || receivedAtMs < dueMs - CLOCK_ERROR_MS);
  });
  t.strictSame(early, [], 'no hold expires early');
  t.match(cluster.stderr, REFUSAL);
});
