/**
 * Property test that apply is total: no command and no value makes it throw, stall or diverge between replicas, and
 * every kind of read still succeeds afterwards. KVD_TEST_SEED=… repeats a run, and KVD_TEST_RUNS=… sets the number
 * of logs for each cluster version.
 */
import { BATCH_BYTES_MAX, CLUSTER_VERSION, versionOf } from '@kvd/store-protocol';
import * as fc from 'fast-check';
import t from 'tap';
import { type LoggedCommand, loggedCommand } from './odd-commands.js';
import { mostly } from './odd-values.js';
import { Replicas, withLittleStack } from './replicas.js';
import { scaled } from '../../../../../test/support/scale.js';
import { testRuns, testSeed } from '../../../../../test/support/random.js';

const seed = testSeed();
const numRuns = testRuns(scaled(12, 25));
/** Shrinking a failed log completely may take hours, and the failure would be reported only after that. */
const SHRINK_MS = 60_000;

type Step =
  | { readonly type: 'batch'; readonly commands: readonly LoggedCommand[] }
  | { readonly type: 'wait'; readonly ms: number; readonly nextInMs: number }
  | { readonly type: 'restart' | 'replace' | 'upgrade' };

const batch = fc
  .array(loggedCommand, { minLength: 1, maxLength: 3 })
  .filter((commands) => commands.reduce((sum, { bytes }) => sum + bytes.length, 0) < BATCH_BYTES_MAX);
const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 12, arbitrary: fc.record({ type: fc.constant('batch' as const), commands: batch }) },
  {
    weight: 5,
    arbitrary: fc.record({
      type: fc.constant('wait' as const),
      ms: mostly(fc.constantFrom(0, 1_000, 61_000), fc.constant(2 ** 35), 20),
      nextInMs: fc.constantFrom(0, 1, 1_000),
    }),
  },
  { weight: 3, arbitrary: fc.record({ type: fc.constantFrom('restart', 'restart', 'replace', 'upgrade') }) },
);

/** Prints a failing log with its large values truncated. */
function printable(steps: readonly Step[]): readonly Step[] {
  const shorten = (_: string, value: unknown): unknown => {
    if (typeof value === 'bigint') return `${value}n`;
    if (typeof value !== 'object' || value === null) return value;
    const short = Object.entries(value)
      .filter(([field]) => field !== 'bytes')
      .slice(0, 12)
      .map(([field, each]) => [field, each instanceof Uint8Array ? shown(each) : each]);
    return Array.isArray(value) ? value.slice(0, 4) : Object.fromEntries(short);
  };
  return Object.assign([...steps], { [fc.toStringMethod]: () => JSON.stringify(steps, shorten) });
}

function shown(bytes: Uint8Array): string {
  const text = Buffer.from(bytes).toString('latin1');
  return text.replace(/(.{1,6}?)\1{20,}/gs, (run, unit) => `${unit}…(${run.length} bytes)`).slice(0, 400);
}

async function replay(level: number, withAuth: boolean, steps: readonly Step[]): Promise<void> {
  const replicas = await Replicas.start(level, withAuth);
  for (const each of steps) {
    if (each.type === 'batch') await replicas.run(each.commands.map(({ bytes }) => bytes));
    else if (each.type === 'wait') {
      replicas.pass(each.ms);
      await replicas.housekeep(replicas.wallMs + each.nextInMs);
    } else if (each.type === 'upgrade') await replicas.setLevel(CLUSTER_VERSION);
    else await replicas[each.type]();
  }
  await replicas.restart();
  // The first pass gives a new schedule its due time; the second adds a job.
  await replicas.housekeep(replicas.wallMs);
  await replicas.housekeep(replicas.wallMs + 1);
  await replicas.compareReads();
}

t.test('the second replica has so little stack that recursion on user data would show', async (t) => {
  const depthOf = (depth: number): number => (depth === 0 ? 0 : depthOf(depth - 1) + 1);
  t.equal(depthOf(5_000), 5_000);
  t.throws(() => withLittleStack(() => depthOf(5_000)), RangeError);
});

for (const level of [versionOf('jobs'), CLUSTER_VERSION])
  t.test(
    `at cluster version ${level}, any log is applied identically on the replicas, and the state is readable`,
    { timeout: 0 },
    async (t) => {
      t.comment(`KVD_TEST_SEED=${seed}`);
      const log = fc.array(step, { minLength: 1, maxLength: 30, size: 'max' }).map(printable);
      let shrinkUntilMs = Number.POSITIVE_INFINITY;
      const property = fc.property(fc.boolean(), log, async (withAuth, steps) => {
        const interrupts = true;
        if (performance.now() > shrinkUntilMs) throw new fc.PreconditionFailure(interrupts);
        await replay(level, withAuth, steps).catch((error: unknown) => {
          shrinkUntilMs = Math.min(shrinkUntilMs, performance.now() + SHRINK_MS);
          throw error;
        });
      });
      await fc.assert(property, { seed: seed + level, numRuns });
      t.pass(`${numRuns} logs`);
    },
  );
