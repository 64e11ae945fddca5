/** Consumers of events under the simulator's faults: random runs must pass, and planted bugs must be found. */
import type { ApplyContext, Machine, MachineReplica } from '@kvd/machine';
import { type Application, runApplication, wrap } from '@kvd/sim';
import { test } from 'tap';
import { testRuns } from '../support/random.js';
import { scaled } from '../support/scale.js';
import { describeViolation, testPinnedBug } from '../support/pinned-bug.js';
import { firstSeed } from './support/first-seed.js';
import { deposit, HoldingLedger, Ledger, StoredLedger, TransactionalLedger } from './support/ledger.js';

const SEEDS = testRuns(scaled(4, 60));
const SEEDS_PER_BUG_MAX = 200;

/** Emits up to two events before each command, also before one that is then rejected. */
function emitting<M extends Machine<never>>(machine: M, extra: () => unknown = () => null): M {
  const apply = machine.apply.bind(machine);
  return Object.assign(machine, {
    apply(command: never, context: ApplyContext) {
      for (let count = context.index % 3; count > 0; count--)
        context.emit({ command, count, extra: extra() });
      return apply(command, context);
    },
  });
}

const IN_MEMORY: Application = { machine: () => emitting(new Ledger()), command: deposit };
const STORED: Application = {
  machine: ({ storage }) => emitting(new StoredLedger(storage)),
  command: deposit,
  usesStorage: true,
};
const APPLICATIONS: Record<string, Application> = {
  'a machine in memory': IN_MEMORY,
  'a machine with storage of its own': STORED,
  'a machine with transactions': {
    ...STORED,
    machine: ({ storage }) => emitting(new TransactionalLedger(storage)),
  },
  'a migration of a machine with storage, a hash and timers': {
    ...STORED,
    upgradesTo: 2,
    machine: ({ storage, isUpgraded, appliedVersion }) =>
      Object.assign(
        emitting(new HoldingLedger(storage)),
        isUpgraded && { version: 2, oldestVersion: Math.max(1, appliedVersion) },
      ),
  },
};

for (const [position, [name, application]] of Object.entries(APPLICATIONS).entries())
  test(`consumers get each event once from ${name}`, async (t) => {
    const from = firstSeed() + position * SEEDS;
    const found: string[] = [];
    for (let seed = from; seed < from + SEEDS; seed++) {
      const { violation } = await runApplication(application, seed);
      if (violation !== null) found.push(`seed ${seed}: ${violation.rule}: ${violation.message}`);
    }
    t.strictSame(found, []);
  });

test('events that differ between replicas are a mistake of the machine', async (t) => {
  let calls = 0;
  const machine = () => emitting(new Ledger(), () => calls++);
  const { violation, likelyCause } = await runApplication({ machine, command: deposit }, 1);
  t.match(violation?.message, /^the events of apply\(.*\) differ at index \d+/);
  t.match(likelyCause, /not deterministic/);
});

type State = NonNullable<MachineReplica['state']>;

function finds(
  name: string,
  expected: RegExp,
  plant: (state: State, replica: MachineReplica) => unknown,
  application = IN_MEMORY,
): void {
  const overrides = {
    machineReplica: (replica: MachineReplica) => void (replica.state && plant(replica.state, replica)),
  };
  testPinnedBug('events', {
    name,
    search: { count: SEEDS_PER_BUG_MAX, first: 2, step: 2 },
    expected,
    run: async (seed) =>
      describeViolation((await runApplication(application, seed, { overrides })).violation),
  });
}

const LOST = /^events: .* has lost the events|a consumer waits for the events/;

finds('a new leader drops the events that it has inherited', LOST, ({ driver }, replica) =>
  wrap(
    driver.outbox,
    'endCommand',
    (end) => (index, timeMs, isAccepted) => end(index, timeMs, isAccepted && replica.isLeader),
  ),
);

/** The outbox of each replica's latest process. */
const outboxes = new Map<string, State['driver']['outbox']>();

finds(
  'a restart keeps the events of commands that it applies again',
  /^events: .* again/,
  ({ driver, ports }) => {
    const { identity, chosenThrough } = ports.log.recovered;
    const earlier = chosenThrough > 0 ? outboxes.get(identity.incarnation)?.pending : [];
    driver.outbox.pending.push(...(earlier ?? []).filter(({ index }) => index > driver.index));
    outboxes.set(identity.incarnation, driver.outbox);
  },
  STORED,
);

finds('a rejected command keeps its events', /^events: .* of the rejected command/, ({ driver }) =>
  wrap(driver.outbox, 'endCommand', (end) => (index, timeMs) => end(index, timeMs, true)),
);

finds(
  'the journal omits the outbox',
  LOST,
  ({ driver: { outbox }, journal }) =>
    wrap(journal, 'flush', (flush) => (chosenThrough) => {
      const { pending } = outbox;
      outbox.pending = [];
      const hasWritten = flush(chosenThrough);
      outbox.pending = pending;
      return hasWritten;
    }),
  STORED,
);
