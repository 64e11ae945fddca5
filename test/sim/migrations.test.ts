/** Deployments in the simulator: simulate() with `previous`, and planted bugs that repeat a migration or change the past. */
import assert from 'node:assert';
import {
  type ApplyContext,
  type Machine,
  MachineDriver,
  readRecords,
  type RestoreContext,
  type StatePosition,
  writeRecords,
} from '@kvd/machine';
import { type Application, overrideProperty, runApplication, wrap } from '@kvd/sim';
import { simulate } from '@kvd/sim/simulate';
import { test } from 'tap';
import { testRuns } from '../support/random.js';
import { scaled } from '../support/scale.js';
import { firstSeed } from './support/first-seed.js';
import { type Chunks, deposit, HoldingLedger } from './support/ledger.js';

const SEEDS = testRuns(scaled(5, 200));
const SEEDS_PER_BUG_MAX = 200;

const order = (random: () => number): number => 1 + Math.floor(random() * 9);

/** Keeps a list of amounts in dollars. */
class Dollars implements Machine<number> {
  orders: number[] = [];

  apply(dollars: number): number {
    return this.orders.push(dollars);
  }

  snapshot(): Uint8Array[] {
    return writeRecords(this.orders);
  }

  async restore(chunks: Chunks): Promise<void> {
    this.orders = await Array.fromAsync(readRecords<number>(chunks));
  }
}

interface InCents {
  count: number;
  cents: Record<string, number>;
}

/** Its migration gives the state another shape. */
class Cents implements Machine<number> {
  version = 2;
  oldestVersion = 1;
  state: number[] | InCents = [];

  apply(dollars: number, { version }: ApplyContext): number {
    if (version === 1) return (this.state as number[]).push(dollars);
    const state = this.state as InCents;
    state.cents[state.count] = 100 * dollars;
    return ++state.count;
  }

  upgrade(_position: StatePosition): void {
    assert(Array.isArray(this.state));
    const cents = Object.fromEntries(this.state.map((dollars, at) => [at, 100 * dollars]));
    this.state = { count: this.state.length, cents };
  }

  snapshot({ version }: StatePosition): Uint8Array[] {
    return writeRecords(version === 1 ? (this.state as number[]) : [this.state]);
  }

  async restore(chunks: Chunks, { version }: RestoreContext): Promise<void> {
    const records = await Array.fromAsync(readRecords(chunks));
    this.state = (version === 1 ? records : records[0]) as Cents['state'];
  }
}

function deploy(changes: Partial<Cents> & ThisType<Cents>, seeds = 10) {
  return simulate({
    previous: () => new Dollars(),
    machine: () => Object.assign(new Cents(), changes),
    command: order,
    invariant({ state }) {
      const { count, cents } = state as InCents;
      assert.equal(Object.values(cents).filter((each) => each >= 100).length, count, 'orders are missing');
    },
    seed: firstSeed(),
    seeds,
  });
}

test('a correct migration passes, and meets a state in every run', async (t) => {
  const indexes = new Set<number>();
  const { restores } = await deploy(
    {
      upgrade(position) {
        indexes.add(position.index);
        Cents.prototype.upgrade.call(this, position);
      },
    },
    SEEDS,
  );
  t.ok(restores > 0 && indexes.size > 1 && !indexes.has(0));
});

test('a deployment without a new version passes if it keeps the rules, and fails if it changes them', async (t) => {
  const options = { previous: () => new Dollars(), command: order, seeds: 3 };
  await t.resolves(simulate({ ...options, machine: () => new Dollars() }));
  const machine = () => Object.assign(new Dollars(), { apply: (_command: number) => 0 });
  await t.rejects(simulate({ ...options, machine }), /previous program.*takes a new `version`/s);
});

test('the mistakes of a deployment are found', async (t) => {
  await t.rejects(
    deploy({
      upgrade() {
        this.state = { count: Array.isArray(this.state) ? this.state.length : 0, cents: {} };
      },
    }),
    /invariant failed .* upgrade\(\) to version 2: orders are missing/,
    'a migration that deletes all orders',
  );
  await t.rejects(
    deploy({
      snapshot() {
        return writeRecords([this.state]);
      },
    }),
    /differs/,
    'a snapshot of the old version that the previous program misreads',
  );
  await t.rejects(
    deploy({ oldestVersion: 2 }),
    /previous\(\) has version 1, but machine\(\) has the rules of version 2 only/,
  );
});

const SECOND_VERSION = { version: 2, oldestVersion: 1 };
const STORED = { command: deposit, usesStorage: true };
const UPGRADED: Application = {
  ...STORED,
  previous: ({ storage }) => new HoldingLedger(storage),
  machine: ({ storage }) => Object.assign(new HoldingLedger(storage), SECOND_VERSION),
};
const BEGINS_WITH_MIGRATION: Application = { ...STORED, machine: (start) => UPGRADED.machine(start) };

async function firstViolation(application: Application, from: number, seeds: number): Promise<string> {
  for (let seed = from; seed < from + seeds; seed++) {
    const { violation } = await runApplication(application, seed);
    if (violation !== null) return `${violation.rule}: ${violation.message} (seed ${seed})`;
  }
  return '';
}

test('a machine with storage of its own is migrated once, whenever it crashes', async (t) => {
  t.equal(await firstViolation(UPGRADED, firstSeed(), SEEDS), '');
  t.equal(await firstViolation(BEGINS_WITH_MIGRATION, firstSeed(), SEEDS), '');
});

/** These bugs act while the log is being opened, before a run could plant them in a replica. */
function finds(name: string, expected: RegExp, application: Application, plant: () => () => void): void {
  test(`a planted bug is found: ${name}`, async (t) => {
    t.teardown(plant());
    t.match(await firstViolation(application, 1, SEEDS_PER_BUG_MAX), expected);
  });
}

finds('a start trusts a machine that may have been migrated', /^upgrade: .* twice/, UPGRADED, () =>
  wrap(
    MachineDriver.prototype,
    'isMigrationInDoubt',
    (_original, driver) => (head) => driver.index <= head.index && driver.mayJustHaveMigrated(head),
  ),
);
finds(
  'a start trusts a machine that a new cluster may have migrated',
  /^upgrade: .* twice/,
  BEGINS_WITH_MIGRATION,
  () => overrideProperty(MachineDriver.prototype, 'mayMigrateFirstState', () => false),
);
finds('a restored snapshot counts as not migrated', /^upgrade: .* twice/, BEGINS_WITH_MIGRATION, () =>
  wrap(MachineDriver.prototype, 'restore', (restore, driver) => async (snapshot, context) => {
    await restore(snapshot, context);
    driver.migratedVersion = 0;
  }),
);
