/**
 * Differential test of the state machine's queues against the simple reference model, with random clients of all
 * releases, ending leases and direct writes to queue keys. The state is occasionally reloaded from disk. The keys must
 * be the same after each slot.
 */
import { type Command, NO_ORIGIN, op, supports, versionOf } from '@kvd/store-protocol';
import t from 'tap';
import { text } from '../src/reference/entries.js';
import { Random } from '../src/run/random.js';
import { Pair, START_MS, txn } from './support/pair.js';
import { scaled } from '../../../../test/support/scale.js';
import { testSeeds } from '../../../../test/support/random.js';
import { moveJob } from '../src/workload/move-job.js';

const QUEUE = 'kvd/queue/q/';
const IDS = ['a', 'b', 'c', 'd', 'e', 'f'];
const seeds = testSeeds(scaled(24, 60), 0);

/** Picks a random command for the current state. */
function draw(random: Random, pair: Pair, leases: readonly number[]): Command {
  const { reference, clusterMs } = pair;
  const id = random.pick(IDS);
  const running = reference.versions.get(`${QUEUE}running/${id}`);
  const claim = random.chance(0.7) ? (running?.modRevision ?? 0) : random.integer(0, 20);
  const lease = random.pick([...leases, 0]);
  const held = lease === 0 ? {} : { lease };
  const ready = reference.versions.keysIn({ from: `${QUEUE}ready/`, to: `${QUEUE}ready0` });
  const wait = random.pick([0, 0, 300]);
  const worker = random.pick(['v', 'w', 'x']);
  switch (random.integer(-4, 13)) {
    case -4:
      return txn(op.put(`${QUEUE}started/${worker}`, String(claim)));
    case -3:
      return random.pick([
        txn(op.put(`${QUEUE}offline/${worker}`, '')),
        txn(op.delete(`${QUEUE}offline/${worker}`)),
        txn(op.put(`${QUEUE}step/${id}/0000${random.integer(1, 3)}`, '{"name":"s","result":1}')),
      ]);
    case -2: {
      // The reference does not model how 0.4.0 handles this.
      if (!supports(pair.level, 'strict-queues')) return txn(op.get('x'));
      const end = moveJob('q', id, 'done', { claim, value: random.pick([undefined, id]) });
      const again = op.enqueue('q', 'again', { id, attempts: random.integer(1, 3) });
      return txn(random.pick([end, op.delete(`${QUEUE}job/${id}`)]), again);
    }
    case -1:
      return txn(op.put(`${QUEUE}worker/${worker}`, ''));
    case 0:
    case 1:
    case 2: {
      const options = { id, delayMs: wait, priority: random.pick([0, 0, 0, 5, -5]) };
      const more = {
        keepMs: random.pick([0, 0, 400]),
        startMs: random.pick([0, START_MS + clusterMs + 200]),
      };
      return txn(op.enqueue('q', random.integer(0, 9), { ...options, ...more }));
    }
    case 3:
    case 4:
      return txn(
        moveJob('q', id, 'done', {
          claim,
          keepMs: random.pick([0, 500]),
          value: random.pick([undefined, id]),
        }),
      );
    case 5:
      return txn(moveJob('q', id, 'delayed', { claim, delayMs: wait, value: 'why' }));
    case 6:
      return txn(moveJob('q', id, random.pick(['waiting', 'failed']), { claim, delayMs: wait }));
    case 7:
    case 8: {
      const key = `${QUEUE}worker/${worker}`;
      return txn(op.put(key, random.pick(['', '{"room":1}', '{"room":3}']), held));
    }
    case 9:
      return { type: 'lease-revoke', origin: NO_ORIGIN, lease };
    case 10:
      return random.chance(0.5)
        ? txn(op.delete(`${QUEUE}job/${id}`), op.delete(`${QUEUE}running/${id}`))
        : txn(op.delete(`${QUEUE}job/${id}`));
    case 11: {
      // A 0.3.0 client claims the first job.
      const [place] = ready;
      if (place === undefined) return txn(op.get('x'));
      const taken = reference.versions.get(place)?.value ?? '';
      const record = JSON.stringify({ worker: 'old', place: Number(place.slice(-16)) });
      return txn(
        op.delete(place),
        op.put(`${QUEUE}running/${taken}`, record),
        op.put(`${QUEUE}worker/old`, '', held),
      );
    }
    case 12:
      return random.pick([
        txn(op.put(`${QUEUE}paused`, '')),
        txn(op.delete(`${QUEUE}paused`)),
        txn(op.delete(`${QUEUE}paused`)),
        txn(op.put(`${QUEUE}limit`, '{"jobs":2,"perMs":500}')),
        txn(op.delete(`${QUEUE}limit`)),
        txn(op.put(`${QUEUE}schedule/s`, '{"everyMs":300}'), op.put(`${QUEUE}scheduled/s`, '{"x": 1}')),
      ]);
    default: {
      const moment = { clusterMs, wallMs: START_MS + clusterMs };
      const { queues, schedules } = pair.state.dueQueueWork(moment);
      const times = schedules.map(({ queue, id, atMs }) => ({
        queue,
        id,
        atMs,
        nextMs: moment.wallMs + 300,
      }));
      return { type: 'tend-queues', queues, times };
    }
  }
}

t.test('the state machine and the reference model have the same jobs', async (t) => {
  for (const seed of seeds) {
    const random = new Random(seed, 'jobs');
    const pair = new Pair();
    await pair.found();
    const leases: number[] = [];
    const upgradeStep = random.pick([0, 0, 60, 120]);
    for (let step = 0; step < 120; step += 1) {
      if (step === upgradeStep) await pair.found(versionOf('strict-queues'));
      pair.clusterMs += random.pick([0, 0, 50, 200]);
      const isGrant = step < 3 || random.chance(0.05);
      const command: Command = isGrant
        ? { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 100_000 }
        : draw(random, pair, leases);
      const [result] = await pair.apply([command]);
      if (result?.type === 'lease') leases.push(result.lease);
      if (random.chance(0.05)) await pair.restart();
      const [found, expected] = [await pair.keys(), pair.expected];
      if (JSON.stringify(found) === JSON.stringify(expected)) continue;
      const shown = JSON.stringify(command, (_, each: unknown) =>
        each instanceof Uint8Array ? text(each) : (each as { type?: string; data?: number[] }),
      );
      t.same(found, expected, `seed ${seed}, step ${step}, after ${shown}, ${JSON.stringify(result)}`);
      return;
    }
  }
});

t.test(
  'a rate limit that is set again counts earlier job starts, even if the queue was empty in between',
  async (t) => {
    const pair = new Pair();
    await pair.found();
    const [granted] = await pair.apply([{ type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 100_000 }]);
    const lease = granted?.type === 'lease' ? granted.lease : 0;
    const begin = (id: string): Command =>
      txn(
        op.put(`${QUEUE}limit`, '{"jobs":1,"perMs":500}'),
        op.put(`${QUEUE}worker/w`, '{"room":1}', { lease }),
        op.enqueue('q', 1, { id }),
      );
    const empty = txn(op.delete(`${QUEUE}limit`), op.delete(`${QUEUE}worker/w`));
    for (const command of [begin('a'), txn(moveJob('q', 'a', 'done')), empty, begin('b')])
      await pair.apply([command]);
    t.same(await pair.keys(), pair.expected);
    t.notMatch(pair.expected.join(), 'running/b');
  },
);
