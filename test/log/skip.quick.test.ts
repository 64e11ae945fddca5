/** replayLog({ skip }): undoing commands without losing the later ones. */
import { rmSync } from 'node:fs';
import { json } from 'node:stream/consumers';
import {
  type ApplyContext,
  type CommandEffects,
  type KvdError,
  type Machine,
  openLog,
  Rejection,
  replayLog,
  restoreLog,
  type Migrations,
  storedEntries,
} from '@kvd/log-library';
import { type Test, test } from 'tap';
import { migrationsThrough } from '../support/migrations.js';
import { seededRandom, testSeed } from '../support/random.js';
import { backupOf, collect, emptyDirectory, filesOf } from './support/closed-logs.js';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

const SEED = testSeed();

type Command =
  | { readonly type: 'book'; readonly cents: number }
  | { readonly type: 'hold'; readonly cents: number; readonly forMs: number }
  | { readonly type: 'release'; readonly key: number };

interface Account {
  readonly cents: number;
  /** A hold's key is the index of its command. */
  readonly holds: readonly { readonly key: number; readonly cents: number; readonly untilMs: number }[];
  readonly statement: readonly string[];
}

const EMPTY: Account = { cents: 0, holds: [], statement: [] };

/** Returns the next state, or why the command is rejected. From version 2 on, each command costs a cent. */
function step(
  account: Account,
  command: Command,
  { index, timeMs, version }: ApplyContext,
): Account | string {
  const statement = [...account.statement, `${index} ${timeMs} ${version} ${command.type}`];
  if (command.type === 'release') {
    const hold = account.holds.find(({ key }) => key === command.key);
    if (hold === undefined) return `no hold ${command.key}`;
    return {
      cents: account.cents + hold.cents,
      holds: account.holds.filter((each) => each !== hold),
      statement,
    };
  }
  const cents = account.cents + (command.type === 'hold' ? -command.cents : command.cents) - (version - 1);
  if (cents < 0) return `${-cents} cents are missing at index ${index}`;
  const held =
    command.type === 'hold' ? [{ key: index, cents: command.cents, untilMs: timeMs + command.forMs }] : [];
  return { cents, holds: [...account.holds, ...held], statement };
}

const migrate = (account: Account): Account => ({ ...account, cents: 2 * account.cents + 1 });

/** What a machine was given, in order. */
type Event =
  | { readonly type: 'migration' }
  | {
      readonly type: 'command';
      readonly command: Command;
      readonly context: ApplyContext;
      readonly refusal: string | null;
    };

class Bank implements Machine<Command, number> {
  readonly oldestVersion = 1;
  account = EMPTY;

  constructor(
    readonly version: number,
    readonly events: Event[] = [],
  ) {}

  apply(command: Command, context: ApplyContext): number {
    const next = step(this.account, command, context);
    this.events.push({ type: 'command', command, context, refusal: typeof next === 'string' ? next : null });
    if (typeof next === 'string') throw new Rejection(next);
    this.account = next;
    return next.cents;
  }

  get migrations(): Migrations {
    return migrationsThrough(this.version, () => {
      this.events.push({ type: 'migration' });
      this.account = migrate(this.account);
    });
  }

  nextTimer() {
    const [hold] = this.account.holds.toSorted((a, b) => a.untilMs - b.untilMs);
    return hold && { atMs: hold.untilMs, command: { type: 'release', key: hold.key } as const };
  }

  snapshot(): Uint8Array[] {
    return [Buffer.from(JSON.stringify(this.account))];
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.account = (await json(chunks)) as Account;
  }
}

/** The specification of `skip`. `answers` has what a retry of each command gets. */
function fold(events: readonly Event[], skip: readonly number[], toIndex: number) {
  let account = EMPTY;
  let lastIndex = 0;
  const rejected: number[] = [];
  const answers = new Map<number, number | string>();
  for (const event of events) {
    if (lastIndex === toIndex) break;
    if (event.type === 'migration') {
      account = migrate(account);
      continue;
    }
    lastIndex = event.context.index;
    const withheld = skip.includes(lastIndex) ? 'skipped' : event.refusal;
    const next = withheld ?? step(account, event.command, event.context);
    answers.set(lastIndex, typeof next === 'string' ? next : next.cents);
    if (typeof next !== 'string') account = next;
    else if (withheld === null) rejected.push(lastIndex);
  }
  return { account, rejected, answers };
}

/** Runs random commands under version 1 and then 2, with backups in between. */
async function randomHistory(t: Test, random: (bound: number) => number) {
  const { open, dataOf } = await logCluster(t, 1, { snapshotSlots: 10, alpha: 8, retainBytes: 2 ** 30 });
  const events: Event[] = [];
  const backups: Buffer[][] = [];
  let ids = 0;
  for (const version of [1, 2]) {
    const machine = new Bank(version);
    const log = await open(machine);
    // A start applies the commands since the snapshot again.
    const known = events.filter((event) => event.type === 'command').length;
    const submit = (command: Command) =>
      log.submit(command, { ...PATIENT, ...(random(2) === 0 && { id: `${ids++}` }) });
    const randomCommand = (): Command =>
      random(4) === 0
        ? { type: 'hold', cents: random(40), forMs: random(30) }
        : { type: 'book', cents: random(200) - 110 };
    await submit({ type: 'book', cents: 50 });
    await Promise.allSettled([
      submit({ type: 'hold', cents: 5, forMs: 1 }),
      submit({ type: 'book', cents: -1e6 }),
    ]);
    for (let batches = 8; batches > 0; batches -= 1) {
      await Promise.allSettled(Array.from({ length: 1 + random(6) }, () => submit(randomCommand())));
      if (random(6) === 0) backups.push(await backupOf(log as never));
    }
    await until(() => machine.account.holds.length === 0);
    await log.close();
    events.push(
      ...machine.events.filter((event) => event.type === 'migration' || event.context.index > known),
    );
  }
  return { data: dataOf(1), events, backups };
}

test(`skip equals a fold over the commands, through rejections, timers and a migration (KVD_TEST_SEED=${SEED})`, async (t) => {
  const fraction = seededRandom(SEED);
  const random = (bound: number): number => Math.floor(fraction() * bound);
  const { data, events, backups } = await randomHistory(t, random);
  const entries = await collect(storedEntries<Command>({ data }));
  t.strictSame(
    entries.map(({ rejected }) => rejected),
    events.flatMap((event) => (event.type === 'command' ? event.refusal !== null : [])),
  );
  for (let round = 0; round < 12; round += 1) {
    const toIndex = round % 2 === 0 ? entries.length : 1 + random(entries.length);
    const skip = Array.from({ length: 1 + random(3) }, () => 1 + random(toIndex));
    const machine = new Bank(2);
    const backup = backups[random(backups.length + 1)];
    const replay = await replayLog({ data, backup, machine, skip, ...(round % 2 === 1 && { toIndex }) });
    const { account, rejected, answers } = fold(events, skip, toIndex);
    t.strictSame(
      [replay.index, replay.rejected, machine.account],
      [toIndex, rejected, account],
      `${skip.join()} to ${toIndex}`,
    );
    const original = fold(events, [], toIndex).answers;
    const told = ({ result }: CommandEffects) => (result instanceof Rejection ? result.message : result);
    t.strictSame(
      replay.changed.map(({ index, command, before, after }) => [
        index,
        command,
        before?.result,
        told(after),
      ]),
      [...answers]
        .filter(([index, answer]) => !skip.includes(index) && answer !== original.get(index))
        .map(([index, answer]) => [index, entries[index - 1]?.command, original.get(index), answer]),
    );
    if (round > 1) continue;

    const restoredData = emptyDirectory(t);
    await restoreLog({ from: await replay.backup(), data: restoredData });
    const continued = Object.assign(new Bank(2), { nextTimer: () => undefined });
    const restored = await openLog({ data: restoredData, machine: continued });
    const retried = entries.slice(0, toIndex).filter(({ id }) => id !== undefined);
    const answerOf = ({ code, message }: KvdError): string =>
      code !== 'KVD_REJECTED' ? code : message.includes('skipped') ? 'skipped' : message;
    const retries = retried.map(({ command, id = '' }) =>
      restored.submit(command, { ...PATIENT, id }).catch(answerOf),
    );
    t.strictSame(
      await Promise.all(retries),
      retried.map(({ index }) => answers.get(index)),
    );
    t.notOk(
      continued.events.some(({ type }) => type === 'command'),
      'no retry is applied',
    );
    await restored.close();
  }
});

class StoredCounter extends Counter {
  durableIndex(): number {
    return this.state.index;
  }
}

test('a machine with its own storage is restored after the original commands, and then gets neither skipped nor rejected ones', async (t) => {
  const { open, dataOf } = await logCluster(t, 1);
  const log = await open(new StoredCounter());
  await Promise.allSettled([1, 2, -4, 8, 16].map((amount) => log.submit(amount, PATIENT)));
  await log.close();
  const machine = new StoredCounter();
  const reported: number[] = [];
  const onApplied = ({ index }: { index: number }) => reported.push(index);
  const replay = await replayLog({ data: dataOf(1), machine, skip: [5, 2], onApplied });
  t.strictSame(
    [replay.index, machine.applied.map(({ index }) => index), reported],
    [5, [1, 2, 4, 5, 1, 4], [1, 4]],
  );
  const data = emptyDirectory(t);
  await restoreLog({ from: await replay.backup(), data });
  const restored = await openLog({ data, machine: new StoredCounter() });
  t.equal(await restored.submit(100, PATIENT), 109);
  await restored.close();
});

/** Its result is its state, which the next command changes. */
class Shelf implements Machine<string> {
  items: string[] = [];

  constructor(private readonly poison = '') {}

  apply(item: string): unknown {
    if (item === this.poison) throw new Error('cannot handle it');
    if (item === 'look') return undefined;
    this.items.push(item);
    return this.items;
  }

  snapshot(): Uint8Array[] {
    return [Buffer.from(JSON.stringify(this.items))];
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.items = (await json(chunks)) as string[];
  }
}

test('`changed` has copies of the results, and all later commands if the original ones cannot be repeated', async (t) => {
  const data = emptyDirectory(t);
  const log = await openLog({ data, machine: new Shelf() });
  await Promise.all(['a', 'wrong', 'look', 'b', 'c'].map((item) => log.submit(item, PATIENT)));
  await log.close();
  const effects = (...result: string[]) => ({ result, events: [] });
  t.strictSame((await replayLog({ data, machine: new Shelf(), skip: [2] })).changed, [
    { index: 4, command: 'b', before: effects('a', 'wrong', 'b'), after: effects('a', 'b') },
    { index: 5, command: 'c', before: effects('a', 'wrong', 'b', 'c'), after: effects('a', 'b', 'c') },
  ]);
  t.strictSame((await replayLog({ data, machine: new Shelf() })).changed, []);
  const machine = new Shelf('wrong');
  const { changed } = await replayLog({ data, machine, skip: [2] });
  t.match(
    changed,
    [3, 4, 5].map((index) => ({ index, before: null })),
  );
  t.strictSame(machine.items, ['a', 'b', 'c']);
});

test('a backup that has a skipped command is not combined with the log of the new cluster', async (t) => {
  const { open, dataOf } = await logCluster(t, 1);
  const log = await open(new Counter());
  for (const amount of [1, 2]) await log.submit(amount, PATIENT);
  await log.close();
  const backupWithout = async (skip: number[]) =>
    (await replayLog({ data: dataOf(1), machine: new Counter(), skip })).backup();
  const data = emptyDirectory(t);
  await restoreLog({ from: await backupWithout([1]), data });
  const restored = await openLog({ data, machine: new Counter() });
  await restored.submit(4, PATIENT);
  await backupOf(restored as never);
  await restored.close();
  await t.rejects(replayLog({ data, backup: await backupWithout([]), machine: new Counter() }), {
    code: 'KVD_WRONG_CLUSTER',
  });
  await t.resolves(replayLog({ data, backup: await backupWithout([1]), machine: new Counter() }));
});

test('a skip that cannot be exact is refused before the machine is called', async (t) => {
  const { open, dataOf } = await logCluster(t, 1);
  const log = await open(new Counter());
  for (const amount of [1, 2]) await log.submit(amount, PATIENT);
  const backup = await backupOf(log as never);
  await Promise.allSettled([4, -8, 16].map((amount) => log.submit(amount, PATIENT)));
  await log.close();
  const data = dataOf(1);
  const machine = new Counter();
  for (const options of [
    { skip: [6] },
    { skip: [4], toIndex: 3 },
    { skip: [0] },
    { skip: [1.5] },
    { skip: 3 as never },
  ])
    await t.rejects(replayLog({ data, machine, ...options }), { code: 'KVD_BAD_REQUEST', message: /skip/ });
  await t.rejects(replayLog({ backup, machine, skip: [2] }), {
    code: 'KVD_COMPACTED',
    message: /skipped command 2/,
  });

  t.comment('a power failure loses the journal');
  for (const file of filesOf(data, 'snapshots', /^applied-/)) rmSync(file);
  await t.rejects(replayLog({ data, machine, skip: [3] }), {
    code: 'KVD_STORAGE',
    message: /command 4 had been rejected/,
  });
  t.strictSame([machine.restores, machine.applied], [0, []]);
  await replayLog({ data, machine, skip: [1, 3], toIndex: 3 });
  t.equal(machine.state.total, 2, 'only the outcomes up to the target are needed');
});
