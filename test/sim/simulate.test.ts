/** simulate() of kvd/log/test finds and explains the mistakes that people make in state machines, and passes correct ones. */
import assert from 'node:assert';
import { createReadStream, mkdtempSync, readdirSync, writeFileSync } from 'node:fs';
import { readFile, rm, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { buffer } from 'node:stream/consumers';
import { setTimeout } from 'node:timers/promises';
import { deserialize, serialize } from 'node:v8';
import { gunzipSync, gzipSync } from 'node:zlib';
import { type ApplyContext, type Machine, Rejection, type RestoreContext } from '@kvd/machine';
import { runApplication } from '@kvd/sim';
import { simulate, type SimulateOptions, SimulationError } from '@kvd/sim/simulate';
import { test } from 'tap';
import { scaled } from '../support/scale.js';
import {
  type Chunks,
  decode,
  type Deposit,
  deposit,
  encode,
  HoldingLedger,
  Ledger,
  StoredLedger,
  TransactionalLedger,
} from './support/ledger.js';

type Options<M extends Machine<Deposit>> = Omit<SimulateOptions<M>, 'command'>;

const NONDETERMINISM = /Likely cause: apply\(\) is not deterministic/;
const MISSING_FIELD = /Likely cause: a field is missing/;
const LATE_SNAPSHOT = /Likely cause: the snapshot sees later commands/;
const OLD_STATE = /Likely cause: restore\(\) keeps old state/;

async function failureOf<M extends Machine<Deposit>>(options: Options<M>): Promise<SimulationError> {
  const error: unknown = await simulate({ command: deposit, seeds: 10, ...options }).catch(
    (thrown: unknown) => thrown,
  );
  assert(error instanceof SimulationError, 'the mistake is found');
  return error;
}

/** A tenth of the promised 100 seeds must do, from several starting points. */
function finds<M extends Machine<Deposit>>(name: string, patterns: RegExp[], options: Options<M>): void {
  test(`it finds ${name}`, async (t) => {
    for (let round = 0; round < scaled(2, 10); round++) {
      const { message } = await failureOf({ ...options, seed: 1 + 100 * round });
      if (round === 0) t.comment(message);
      for (const pattern of [/replica \d/, /index \d/, ...patterns]) t.match(message, pattern);
    }
  });
}

function passes<M extends Machine<Deposit>>(name: string, options: Options<M>): void {
  test(`it passes ${name}`, async (t) => {
    const { restores } = await simulate({ command: deposit, seeds: scaled(4, 30), ...options });
    t.ok(restores > 0);
  });
}

/** A machine whose state shows only in its snapshots. `change` replaces some of its methods. */
function closure(
  change: (accounts: Map<string, { cents: number }>) => Partial<Machine<Deposit>>,
): Options<Machine<Deposit>> {
  const machine = (): Machine<Deposit> => {
    const accounts = new Map<string, { cents: number }>();
    return {
      apply({ account, cents }) {
        const entry = accounts.get(account) ?? { cents: 0 };
        entry.cents += cents;
        accounts.set(account, entry);
      },
      snapshot: () => encode([...accounts]),
      async restore(chunks) {
        accounts.clear();
        await merge(accounts, chunks);
      },
      ...change(accounts),
    };
  };
  return { machine };
}

async function merge<T>(map: Map<string, T>, chunks: Chunks): Promise<void> {
  for (const [key, value] of await decode<[string, T][]>(chunks)) map.set(key, value);
}

function ledger(methods: Partial<Machine<Deposit>> & ThisType<Ledger>): Options<Ledger> {
  return { machine: () => Object.assign(new Ledger(), methods) };
}

/** Its snapshot lacks the count. */
class CountingLedger extends Ledger {
  count = 0;

  override apply(command: Deposit, context: ApplyContext): unknown {
    const result = super.apply(command, context);
    this.count += 1;
    return result;
  }
}

/** Its snapshot lacks the total. */
class PrivateTotal extends Ledger {
  #total = 0;

  constructor(private readonly returnsTotal: boolean) {
    super();
  }

  override apply(command: Deposit, context: ApplyContext): unknown {
    super.apply(command, context);
    this.#total += command.cents;
    return this.returnsTotal ? this.#total : null;
  }

  total(): number {
    return this.#total;
  }
}

finds(
  'Date.now() in a result',
  [NONDETERMINISM, /the result of apply/, /: \d{13}\n/],
  ledger({ apply: () => Date.now() }),
);
finds(
  'Date.now() in a field',
  [NONDETERMINISM, /machine\.balances\.get\('a\d'\)/],
  ledger({
    apply({ account }) {
      this.balances.set(account, Date.now());
    },
  }),
);
finds(
  'Date.now() in a closure',
  [NONDETERMINISM, /the snapshot differs/],
  closure((accounts) => ({ apply: ({ account }) => void accounts.set(account, { cents: Date.now() }) })),
);
const sharedBalances = new Map<string, number>();
finds('state that machines share', [NONDETERMINISM], {
  machine: () => Object.assign(new Ledger(), { balances: sharedBalances }),
});

finds('a missing field that affects nothing else', [MISSING_FIELD, /machine\.count/], {
  machine: () => new CountingLedger(),
});
finds('a missing private field that affects results', [MISSING_FIELD, /the result/], {
  machine: () => new PrivateTotal(true),
});
finds('a missing private field that affects the invariant', [MISSING_FIELD, /the invariant/], {
  machine: () => new PrivateTotal(false),
  invariant: (machine) =>
    assert.equal(
      machine.total(),
      [...machine.balances.values()].reduce((a, b) => a + b, 0),
    ),
});
finds('a missing private field that `state` exposes', [MISSING_FIELD, /state\.total/], {
  machine: () => new PrivateTotal(false),
  state: (machine) => ({ total: machine.total() }),
});
finds(
  'a restore that expects a single chunk',
  [/restore\(\) failed/, /other chunks/],
  ledger({
    async restore(chunks) {
      for await (const chunk of chunks) this.balances = new Map(JSON.parse(Buffer.from(chunk).toString()));
    },
  }),
);

const lazyLedger = ledger({
  snapshot() {
    const readBalances = () => [...this.balances];
    return (function* () {
      yield* encode(readBalances());
    })();
  },
});
finds('a snapshot that reads the state late', [LATE_SNAPSHOT], lazyLedger);
finds('a snapshot that reads the state late, with `state`', [LATE_SNAPSHOT], {
  ...lazyLedger,
  state: ({ balances }) => balances,
});
finds(
  'a snapshot of a shallow copy',
  [LATE_SNAPSHOT],
  closure((accounts) => ({
    snapshot() {
      const entries = [...accounts];
      return (async function* () {
        yield* encode(entries);
      })();
    },
  })),
);
finds(
  'a snapshot that is the live buffer',
  [LATE_SNAPSHOT],
  closure(() => {
    const bytes = Buffer.alloc(4);
    return {
      apply: () => bytes.writeUInt32BE(bytes.readUInt32BE() + 1),
      snapshot: () => [bytes],
      restore: async (chunks) => bytes.set(await buffer(chunks)),
    };
  }),
);

finds(
  'a restore that merges, although no command deletes',
  [OLD_STATE],
  ledger({
    restore(chunks) {
      return merge(this.balances, chunks);
    },
  }),
);
finds(
  'a restore that merges into a closure',
  [OLD_STATE],
  closure((accounts) => ({ restore: (chunks) => merge(accounts, chunks) })),
);
finds(
  'a restore that appends',
  [OLD_STATE],
  closure(() => {
    const list: number[] = [];
    return {
      apply: ({ cents }) => list.push(cents),
      snapshot: () => encode(list),
      restore: async (chunks) => void list.push(...(await decode<number[]>(chunks))),
    };
  }),
);

finds('an asynchronous apply()', [/must be synchronous/], ledger({ apply: async () => 1 }));
finds('a result that cannot be encoded', [/an instance of Map/], ledger({ apply: () => new Map() }));
finds('an invariant that returns false', [/it returned false\nTo repeat/], {
  ...ledger({}),
  invariant: ({ balances }) => balances.size < 3,
});

finds(
  'a hash() that depends on the order of keys, which restore() changes',
  [/hash\(\) differs/, /Likely cause: hash\(\) depends on more/],
  {
    ...ledger({
      hash() {
        return JSON.stringify([...this.balances]);
      },
      async restore(chunks) {
        this.balances = new Map((await decode(chunks)).reverse());
      },
    }),
    state: ({ balances }) => balances,
  },
);
finds(
  'a timer that is never cleared',
  [/does not clear its timer/],
  ledger({ nextTimer: () => ({ atMs: 0, command: { account: 'a0', cents: 1 } }) }),
);

test('it runs a timer that is a day away', async (t) => {
  let fired = 0;
  const options = closure((accounts) => ({
    apply({ account }, { timeMs }) {
      if (account === 'due') fired += Number(accounts.delete('timer'));
      else if (!accounts.has('timer')) accounts.set('timer', { cents: timeMs + 86_400_000 });
    },
    nextTimer() {
      const atMs = accounts.get('timer')?.cents;
      return atMs === undefined ? undefined : { atMs, command: { account: 'due', cents: 0 } };
    },
  }));
  await simulate({ ...options, command: deposit, seeds: 1 });
  t.ok(fired > 0);
});

const REJECTION =
  /is rejected at index .*\n(.*\n)*Likely cause: apply\(\) changes the state before it throws/;
finds(
  'a Rejection that has changed a field',
  [REJECTION, /has changed machine\.balances/],
  ledger({
    apply({ account, cents }) {
      this.balances.set(account, (this.balances.get(account) ?? 0) + 1000);
      if (cents <= 0) throw new Rejection('not a deposit');
    },
  }),
);
finds(
  'a Rejection that has changed a private state',
  [REJECTION, /has changed the snapshot/],
  closure((accounts) => ({
    apply({ account, cents }) {
      accounts.set(account, { cents });
      if (cents <= 0) throw new Rejection('not a deposit');
    },
  })),
);
passes('a machine that records the index of a rejected command', {
  machine: () =>
    new (class extends Ledger {
      index = 0;
      override apply(command: Deposit, context: ApplyContext): unknown {
        this.index = context.index;
        return super.apply(command, context);
      }
      override restore(chunks: Chunks, context: RestoreContext): Promise<void> {
        this.index = context.index;
        return super.restore(chunks, context);
      }
    })(),
});

passes('timers, a hash and a migration', {
  machine: () => Object.assign(new HoldingLedger(), { version: 2, oldestVersion: 1 }),
});
passes(
  'a closure',
  closure(() => ({})),
);
passes('a later version without the old rules', ledger({ version: 3, oldestVersion: 3 }));
passes('a machine with durableIndex()', { machine: () => new StoredLedger(new Map()) });
passes('fields that apply() does not change', {
  machine: () => Object.assign(new Ledger(), { name: Math.random() }),
});
passes('a statistic that `state` leaves out', {
  machine: () => new CountingLedger(),
  state: ({ balances }) => balances,
});
passes(
  'compressed snapshots whose order changes in a restore',
  ledger({
    snapshot() {
      return [gzipSync(serialize([...this.balances]))];
    },
    async restore(chunks) {
      this.balances = new Map(deserialize(gunzipSync(await buffer(chunks))).reverse());
    },
  }),
);
passes('a machine that rejects everything, and expects every index', {
  state: () => null,
  ...closure(() => {
    let last = 0;
    return {
      apply(_command, { index }) {
        last += 1;
        assert.equal(index, last);
        throw new Rejection('closed '.repeat(1000));
      },
      snapshot: () => encode(last),
      async restore(chunks) {
        last = await decode<number>(chunks);
      },
    };
  }),
});

test('real I/O does not change a run, and every machine is disposed of', async (t) => {
  const parent = t.testdir();
  class FileLedger extends Ledger {
    readonly directory = mkdtempSync(path.join(parent, 'ledger-'));
    readonly file = path.join(this.directory, 'snapshot');

    override snapshot(): Chunks {
      writeFileSync(this.file, JSON.stringify([...this.balances]));
      return createReadStream(this.file, { highWaterMark: 32 });
    }

    override async restore(chunks: Chunks, _context: RestoreContext): Promise<void> {
      await writeFile(this.file, chunks);
      await setTimeout(Math.random() * 3);
      this.balances = new Map(JSON.parse(await readFile(this.file, 'utf8')));
    }
  }
  const dispose = ({ directory }: FileLedger): Promise<void> => rm(directory, { recursive: true });
  for (let seed = 1; seed <= scaled(4, 30); seed++) {
    const outcome = await runApplication(
      { machine: () => new FileLedger(), command: deposit, dispose },
      seed,
    );
    t.equal(outcome.violation, null);
    t.strictSame(outcome, await runApplication({ machine: () => new Ledger(), command: deposit }, seed));
  }
  t.strictSame(readdirSync(parent), []);
});

test('the seed of an error repeats it, and its cause is the exception', async (t) => {
  const cause = new Error('unlucky');
  const options = ledger({
    apply({ account }, { index }) {
      if (index === 13 && account === 'a3') throw cause;
    },
  });
  const error = await failureOf({ ...options, seeds: 100 });
  t.equal(error.cause, cause);
  t.match(error.message, /failed at index 13 on replica \d: unlucky\nTo repeat/);
  t.equal((await failureOf({ ...options, seed: error.seed, seeds: 1 })).message, error.message);
});

test('invalid options are refused', async (t) => {
  const valid = { machine: () => new Ledger(), command: deposit };
  for (const invalid of [
    { machine: new Ledger() },
    { command: undefined },
    { previous: new Ledger() },
    { seeds: 0 },
    { seed: '1' },
    { invariants: [] },
  ])
    await t.rejects(simulate({ ...valid, ...invalid } as never), { code: 'KVD_BAD_REQUEST' });
  const only = new Ledger();
  await t.rejects(simulate({ ...valid, machine: () => only }), /the same object twice/);
  await t.rejects(
    simulate({ ...valid, machine: () => new StoredLedger(new Map([['index', 3]])) }),
    /empty storage/,
  );
  await t.rejects(simulate({ ...valid, command: () => new Set() as never }), /command\(\) failed.*Set/);
});

passes('a machine that changes its state only at a commit', {
  machine: () => new TransactionalLedger(new Map()),
  state: ({ balances }) => balances,
});

test('a wrong outcome that a fault gives inside a transaction is no mistake of the machine', async (t) => {
  const machine = () => new TransactionalLedger(new Map());
  await t.resolves(
    simulate({ command: deposit, machine, state: ({ balances }) => balances, seed: 15, seeds: 1 }),
  );
});

test('it finds an aroundApply() that never calls run()', async (t) => {
  const machine = () => Object.assign(new Ledger(), { aroundApply() {} });
  t.match(
    (await failureOf({ machine })).message,
    /aroundApply\(\) failed on replica \d.*without calling run/,
  );
});
