/**
 * Breaks the latency of a put down into stages. One client sends one put at a time, so each put gets its own slot (log
 * position). After each round, GET /v1/slots reports when the most recent slots reached each stage on each replica.
 */
import { randomBytes } from 'node:crypto';
import { defineBenchmark, integerOption, numberOption } from '../benchmark.js';
import { withKvd } from '../harness/kvd-cluster.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { closedLoop } from '../harness/measure.js';
import { fetchText } from '../harness/probes.js';
import { quantile } from '../harness/statistics.js';
import { formatNumber, markdownTable } from '../harness/table.js';

const KEYS = 10_000;
const VALUE_BYTES = 100;
const SLOTS_PER_ROUND = 400;

/**
 * In order: the request reached the leader; the leader proposed it; a replica accepted the proposal; that replica
 * synced it to disk; a majority had it; it was applied to the state.
 */
type Stage = 'arrived' | 'proposed' | 'accepted' | 'durable' | 'chosen' | 'applied';

/** One line of GET /v1/slots. Times are in ms, and null if the replica did not go through the stage. */
interface SlotTimes {
  /** The type of the slot's value. `batch` means client commands, here a put. */
  readonly value: string | null;
  readonly replicas: readonly (Readonly<Record<Stage, number | null>> & { readonly id: number })[];
}

type Interval = readonly [name: string, fromMs: number | null | undefined, toMs: number | null | undefined];

export const benchmark = defineBenchmark({
  options: {
    rounds: integerOption('rounds, after one round of warm-up', 3),
    seconds: numberOption('seconds per round', 3, 0.1),
  },

  async run({ rounds, seconds }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const durationsMs = new Map<string, number[]>();
    const record = ([name, fromMs, toMs]: Interval): void => {
      if (typeof fromMs !== 'number' || typeof toMs !== 'number') return;
      const samples = durationsMs.get(name) ?? [];
      samples.push(toMs - fromMs);
      durationsMs.set(name, samples);
    };
    await withKvd(sandbox, async (client, cluster) => {
      const value = randomBytes(VALUE_BYTES);
      const put = (sequence: number): Promise<unknown> => client.put(`key${sequence % KEYS}`, value);
      await closedLoop(1, seconds, put);
      for (let round = 0; round < rounds; round++) {
        const { count } = await closedLoop(1, seconds, async (sequence) => {
          const startMs = performance.now();
          await put(sequence);
          record(['the whole put, at the client', startMs, performance.now()]);
        });
        const last = Math.min(count, SLOTS_PER_ROUND);
        const lines = await fetchText(`http://${cluster.endpoints[0]}/v1/slots?last=${last}`);
        const slots = lines
          .trim()
          .split('\n')
          .map((line) => JSON.parse(line) as SlotTimes);
        for (const [index, slot] of slots.entries()) intervalsOf(slot, slots[index + 1]).forEach(record);
      }
    });
    const rows = [...durationsMs].map(([name, samples]) => [
      name,
      ...[0.5, 0.9, 0.99].map((fraction) => formatNumber(quantile(samples, fraction) * 1000)),
      formatNumber(samples.length),
    ]);
    console.log(markdownTable(['stage', 'p50 µs', 'p90 µs', 'p99 µs', 'samples'], rows));
  },
});

/**
 * Returns the intervals between the stages of a slot, along the path through the follower that synced the slot first.
 * Returns none if the slot holds no client request, or its times are incomplete. `next` is the following slot.
 */
function intervalsOf({ value, replicas }: SlotTimes, next: SlotTimes | undefined): Interval[] {
  const leader = replicas.find(({ proposed }) => proposed);
  const [follower] = replicas
    .filter((replica) => replica !== leader && replica.durable)
    .sort((a, b) => (a.durable ?? 0) - (b.durable ?? 0));
  if (value !== 'batch' || !leader?.arrived || follower === undefined) return [];
  const nextArrivedMs = next?.replicas.find(({ id }) => id === leader.id)?.arrived;
  return [
    ['request received → proposed', leader.arrived, leader.proposed],
    ['→ received by the follower', leader.proposed, follower.accepted],
    ['→ synced by the follower', follower.accepted, follower.durable],
    ['→ chosen at the leader', follower.durable, leader.chosen],
    ['→ applied', leader.chosen, leader.applied],
    ['→ next request received', leader.applied, nextArrivedMs],
    ["the leader's own sync, in parallel", leader.accepted, leader.durable],
  ];
}
