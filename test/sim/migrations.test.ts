/** Deployments in the simulator: simulate() with `previous`, and planted bugs that repeat a migration or change the past. */
import assert from 'node:assert';
import {
  type ApplyContext,
  type Machine,
  MachineDriver,
  MachineState,
  MigrationTable,
  readRecords,
  type RestoreContext,
  type StatePosition,
  writeRecords,
} from '@kvd/machine';
import { type Application, EXTENDED_SEEDS_FROM, overrideProperty, runApplication, wrap } from '@kvd/sim';
import { simulate } from '@kvd/sim/simulate';
import { test } from 'tap';
import { testRuns } from '../support/random.js';
import { scaled } from '../support/scale.js';
import { describeViolation, testPinnedBug } from '../support/pinned-bug.js';
import { firstSeed } from './support/first-seed.js';
import { type Chunks, type Deposit, deposit, HoldingLedger, Ledger } from './support/ledger.js';

/** For the mistakes that simulate() must find. Not every fresh seed would show them. */
const FIXED_SEED = EXTENDED_SEEDS_FROM + 1;
const SEEDS = testRuns(scaled(5, 40));
/** A run with several deployments takes as many times as long. */
const SERIES_SEEDS = testRuns(scaled(2, 20));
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

  migrations = { 2: (position: StatePosition): void => this.toCents(position) };

  toCents(_position: StatePosition): void {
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

function deploy(changes: Partial<Cents> & ThisType<Cents>, seeds = 10, seed = FIXED_SEED) {
  return simulate({
    previous: () => new Dollars(),
    machine: () => Object.assign(new Cents(), changes),
    command: order,
    invariant({ state }) {
      const { count, cents } = state as InCents;
      assert.equal(Object.values(cents).filter((each) => each >= 100).length, count, 'orders are missing');
    },
    seed,
    seeds,
  });
}

test('a correct migration passes, and meets a state in every run', async (t) => {
  const indexes = new Set<number>();
  const { restores } = await deploy(
    {
      toCents(position) {
        indexes.add(position.index);
        Cents.prototype.toCents.call(this, position);
      },
    },
    SEEDS,
    firstSeed(),
  );
  t.ok(restores > 0 && indexes.size > 1 && !indexes.has(0));
});

test('a deployment without a new version passes if it keeps the rules, and fails if it changes them', async (t) => {
  const options = { previous: () => new Dollars(), command: order, seeds: 3 };
  await t.resolves(simulate({ ...options, machine: () => new Dollars() }));
  const machine = () => Object.assign(new Dollars(), { apply: (_command: number) => 0 });
  await t.rejects(simulate({ ...options, machine }), /previous\(\): .*takes a new `version`/s);
});

test('the mistakes of a deployment are found', async (t) => {
  await t.rejects(
    deploy({
      toCents() {
        this.state = { count: Array.isArray(this.state) ? this.state.length : 0, cents: {} };
      },
    }),
    /invariant failed .* the migration to version 2: orders are missing/,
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

/** Version N multiplies the amount by the Nth prime, so every step that is repeated or left out shows. */
function multiplier(version: number, oldestVersion = 1, versions = [2, 3, 4]) {
  return () => ({
    version,
    oldestVersion,
    amount: 1,
    migrations: Object.fromEntries(
      versions
        .filter((each) => each <= version)
        .map((each) => [
          each,
          function (this: { amount: number }): void {
            this.amount *= [3, 5, 7][each - 2] as number;
          },
        ]),
    ),
    apply(added: number, context: ApplyContext): number {
      assert(context.version >= oldestVersion);
      this.amount += added;
      return this.amount;
    },
    snapshot(): Uint8Array[] {
      return writeRecords([this.amount]);
    },
    async restore(chunks: Chunks): Promise<void> {
      [this.amount = 0] = await Array.fromAsync(readRecords<number>(chunks));
    },
  });
}

test('a list of programs is deployed in order, also if a later one drops old rules or skips a version', async (t) => {
  const versions = new Set<number>();
  const machine = () => {
    const last = multiplier(4, 2)();
    const apply = last.apply.bind(last);
    return Object.assign(last, {
      apply(added: number, context: ApplyContext): number {
        versions.add(context.version);
        return apply(added, context);
      },
    });
  };
  const previous = [multiplier(1), multiplier(2), multiplier(2, 2)];
  await simulate({ previous, machine, command: order, seed: firstSeed(), seeds: SERIES_SEEDS });
  t.strictSame(versions, new Set([2, 4]));
});

test('the mistakes of a later deployment are found at the first seed', async (t) => {
  const options = { previous: [multiplier(1), multiplier(2)], command: order, seed: FIXED_SEED };
  await t.rejects(
    simulate({ ...options, machine: multiplier(3, 2, [3]) }),
    /machine\(\) may have to repeat .* previous\[1\]\(\) .* lacks migrations\[2\]/,
  );
  await t.rejects(
    simulate({ ...options, previous: [multiplier(1), multiplier(2, 1, [])], machine: multiplier(3) }),
    /migrations\[2\] did not run there/,
  );
  const changed = () => {
    const machine = multiplier(3)();
    return Object.assign(machine, {
      migrations: { ...machine.migrations, 2: () => void (machine.amount *= 4) },
    });
  };
  await t.rejects(simulate({ ...options, machine: changed, seeds: 10 }), /differs/, 'an edited migration');
});

test('a rule without its version guard is found at every seed, although few commands meet it', async (t) => {
  class Unguarded extends Ledger {
    version = 2;
    oldestVersion = 1;

    override apply({ account, cents }: Deposit, context: ApplyContext): unknown {
      return super.apply({ account, cents: cents === 8 ? 7 : cents }, context);
    }
  }
  const options = { previous: () => new Ledger(), machine: () => new Unguarded(), command: deposit };
  for (let seed = 1; seed <= 20; seed++)
    await t.rejects(
      simulate({ ...options, seed }),
      /cents: 8 }\) of version 1 differs.*takes a new `version`/s,
    );
});

const STORED = { command: deposit, usesStorage: true };
const holding =
  (version: number): Application['machine'] =>
  ({ storage }) =>
    Object.assign(new HoldingLedger(storage), { version, oldestVersion: 1 });
const UPGRADED: Application = { ...STORED, previous: [holding(1)], machine: holding(2) };
const UPGRADED_TWICE: Application = { ...STORED, previous: [holding(1), holding(2)], machine: holding(4) };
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
  t.equal(await firstViolation(UPGRADED_TWICE, firstSeed(), SERIES_SEEDS), '');
  t.equal(await firstViolation(BEGINS_WITH_MIGRATION, firstSeed(), SEEDS), '');
});

/** These bugs act while the log is being opened, before a run could plant them in a replica. */
function finds(name: string, expected: RegExp, application: Application, plant: () => () => void): void {
  const run = async (seed: number) => describeViolation((await runApplication(application, seed)).violation);
  testPinnedBug('migrations', { name, search: { count: SEEDS_PER_BUG_MAX }, expected, run }, plant);
}

finds('a start trusts a machine that may have been migrated', /^migration: .* twice/, UPGRADED, () =>
  wrap(
    MachineDriver.prototype,
    'isMigrationInDoubt',
    (_original, driver) => (head) => driver.index <= head.index && driver.mayJustHaveMigrated(head),
  ),
);
finds(
  'a start trusts a machine that a new cluster may have migrated',
  /^migration: .* twice/,
  BEGINS_WITH_MIGRATION,
  () => overrideProperty(MachineDriver.prototype, 'mayMigrateFirstState', () => false),
);
finds('a restored snapshot counts as not migrated', /^migration: .* twice/, BEGINS_WITH_MIGRATION, () =>
  wrap(MachineDriver.prototype, 'restore', (restore, driver) => async (snapshot, context) => {
    await restore(snapshot, context);
    driver.migratedVersion = 0;
  }),
);

/** Changes which migrations the log runs, and not those of the simulator's reference. */
function withSteps(
  choose: (table: MigrationTable, from: number, to: number) => MigrationTable['all'],
): () => void {
  return wrap(MachineDriver.prototype, 'migrate', (migrate, { migrations }) => (earlier, position) => {
    const table = Object.assign(Object.create(MigrationTable.prototype) as MigrationTable, {
      all: migrations.all,
    });
    migrations.between = (from, to) => choose(table, from, to);
    migrate(earlier, position, 'unknown');
  });
}

finds('a repeated migration also runs the later ones of the program', /^migration: /, UPGRADED_TWICE, () =>
  withSteps((table, from) => table.between(from, Number.POSITIVE_INFINITY)),
);
finds(
  'a deployment that skips a version runs only the last migration',
  /^migration: .* a state of version 2 to migration 4/,
  UPGRADED_TWICE,
  () => withSteps((table, _from, to) => table.between(to - 1, to)),
);
finds("a read is told the program's version", /^migration: .* a state of version 1 to a read/, UPGRADED, () =>
  overrideProperty(MachineState.prototype, 'machineVersion', function (this: MachineState) {
    return this.driver.version;
  }),
);
