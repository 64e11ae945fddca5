/**
 * The replicas of the small-scope model. Each is represented as plain data, a *record*: the contents of its disk, the
 * contents once all pending writes complete, its in-memory state, and the messages it has sent. For each step, the real
 * Acceptor, Learner and Outbox are built from the record, as after a restart, and their state is read back afterward.
 * Records are interned, so equal records have the same number, and the effect of a message on a record is memoized.
 */
import type { Acceptor } from '../../src/acceptor.js';
import { ConfigurationSequence } from '../../src/configuration.js';
import { InvariantError } from '../../src/invariant.js';
import type { Learner } from '../../src/learner.js';
import type { PromiseMessage } from '../../src/messages.js';
import { Outbox } from '../../src/outbox.js';
import type {
  Ballot,
  ConfigurationAt,
  SlotEntry,
  Persist,
  RecoveredLog,
  Slot,
  Value,
} from '../../src/types.js';
import { recovered } from './literals.js';

/** A message to all acceptors. It is identified by its index in the table. */
export type Broadcast =
  | { readonly type: 'prepare'; readonly ballot: Ballot }
  | { readonly type: 'accept'; readonly ballot: Ballot; readonly slot: Slot; readonly value: string }
  | { readonly type: 'chosen-through'; readonly ballot: Ballot; readonly slot: Slot };

export interface Promised {
  readonly type: 'promise';
  /** How many times the disk was lost before. */
  readonly life: number;
  readonly page: PromiseMessage;
}

export interface Accepted {
  readonly type: 'accepted';
  readonly life: number;
  readonly ballot: Ballot;
  readonly slot: Slot;
  readonly value: string;
}

/** An interned list: equal lists have the same number. */
export interface List<T> {
  readonly number: number;
  readonly items: readonly T[];
}

export interface SlotValue {
  readonly slot: Slot;
  readonly value: string;
}

/** The effect of a message on a record. */
export interface RecordStep {
  readonly to: number;
  readonly action: string;
  readonly learned: readonly SlotValue[];
}

export interface ReplicaParts {
  readonly acceptor: typeof Acceptor;
  readonly learner: typeof Learner;
  /** Whether a message of this type may be sent before the write that it depends on is synced. */
  readonly leavesBeforeSync: (type: 'promise' | 'accepted') => boolean;
}

export interface ReplicaScope {
  readonly slots: readonly Slot[];
  readonly values: ReadonlyMap<string, Value>;
  readonly initialConfigurations: readonly ConfigurationAt[];
  readonly broadcasts: readonly Broadcast[];
  /** Whether an acceptor responds to a repeated prepare again, with its state at that time. */
  readonly answersAgain: boolean;
}

interface Log {
  readonly promised: Ballot;
  readonly mark: Slot;
  readonly entries: readonly SlotEntry[];
}

interface Record {
  readonly life: number;
  readonly disk: Log;
  /** The contents of the disk once all pending writes complete; the same object as `disk` if none is pending. */
  readonly synced: Log;
  /** `mark` is the chosenThrough in memory. */
  readonly memory: Log;
  /** Numbers of the messages that wait for a write, ascending. */
  readonly waiting: readonly number[];
  readonly sent: readonly number[];
}

interface Replica {
  readonly acceptor: Acceptor;
  readonly learner: Learner;
  readonly out: Outbox;
}

const NO_STEPS: readonly RecordStep[] = [];

export class Replicas {
  readonly fresh: number;
  private readonly records: Record[] = [];
  private readonly numbers = new Map<string, number>();
  private readonly said: (Promised | Accepted)[] = [];
  private readonly saidNumbers = new Map<string, number>();
  /** The known steps of each record, by its number, and then by the mask of broadcasts or by the fetched value. */
  private readonly memos: Map<number | string, readonly RecordStep[]>[] = [];
  /** The effect of each broadcast on each record. */
  private readonly received: (RecordStep | null)[][] = [];
  private readonly synced: number[] = [];
  private readonly restarted: number[] = [];
  private readonly wiped: number[] = [];
  private readonly promises: Lists<Promised>[] = [];
  private readonly accepted = new Lists<Accepted>();

  constructor(
    private readonly parts: ReplicaParts,
    private readonly scope: ReplicaScope,
  ) {
    this.fresh = this.intern(freshRecord(0, []));
  }

  /**
   * The steps that change something: receiving one of the broadcasts in `mask`, or a request for the next
   * page.
   */
  stepsOf(number: number, mask: number): readonly RecordStep[] {
    return this.remember(number, mask, () => {
      const prepares = this.pagesAsked(number).map(([ballot, from]) =>
        this.stepOf(
          number,
          `is asked for the page of ${nameOfBallot(ballot)} from slot ${from} on`,
          (replica) => this.prepare(replica, number, ballot, from),
        ),
      );
      const steps = prepares.filter((step) => step !== null);
      for (let bit = 0; mask >> bit !== 0; bit++) {
        const step = (mask & (1 << bit)) === 0 ? null : this.stepOnBroadcast(number, bit);
        if (step !== null) steps.push(step);
      }
      return steps;
    });
  }

  private stepOnBroadcast(number: number, bit: number): RecordStep | null {
    const memo = (this.received[number] ??= []);
    const known = memo[bit];
    if (known !== undefined) return known;
    const broadcast = this.scope.broadcasts[bit] as Broadcast;
    return (memo[bit] = this.stepOf(number, `gets ${describe(broadcast)}`, (replica) =>
      this.receive(replica, number, broadcast),
    ));
  }

  /**
   * The replica fetches the next slot from `other`, which serves only the slots covered by chosenThrough on its disk.
   */
  fetch(number: number, other: number): readonly RecordStep[] {
    const slot = this.record(number).memory.mark + 1;
    const { disk } = this.record(other);
    const entry = slot <= disk.mark ? disk.entries.find((one) => one.slot === slot) : undefined;
    if (!entry) return NO_STEPS;
    return this.remember(number, nameOf(entry.value), () => {
      const act = (replica: Replica): void => replica.learner.onFetchResponse(0, [entry], slot);
      return [this.stepOf(number, `fetches slot ${slot}`, act)].flatMap((step) => step ?? []);
    });
  }

  isSynced(number: number): boolean {
    const { disk, synced, waiting } = this.record(number);
    return waiting.length === 0 && disk === synced;
  }

  sync(number: number): number {
    if (this.isSynced(number)) return number;
    return this.change(this.synced, number, () => {
      const record = this.record(number);
      return { ...record, disk: record.synced, waiting: [], sent: union(record.sent, record.waiting) };
    });
  }

  restart(number: number): number {
    return this.change(this.restarted, number, () => {
      const { life, disk, sent } = this.record(number);
      const memory = { ...disk, entries: disk.entries.filter((entry) => entry.slot > disk.mark) };
      return { life, disk, synced: disk, memory, waiting: [], sent };
    });
  }

  wipe(number: number): number {
    return this.change(this.wiped, number, () => {
      const { life, sent } = this.record(number);
      return freshRecord(life + 1, sent);
    });
  }

  /** The promises made for a ballot. */
  promisesOf(number: number, ballot: Ballot): List<Promised> {
    return (this.promises[ballot.counter] ??= new Lists()).of(number, () =>
      this.saidBy(number).flatMap((said) =>
        said.type === 'promise' && said.page.ballot.counter === ballot.counter ? [said] : [],
      ),
    );
  }

  acceptedOf(number: number): List<Accepted> {
    return this.accepted.of(number, () =>
      this.saidBy(number).flatMap((said) => (said.type === 'accepted' ? [said] : [])),
    );
  }

  private saidBy(number: number): (Promised | Accepted)[] {
    return this.record(number).sent.map((n) => this.said[n] as Promised | Accepted);
  }

  private remember(
    number: number,
    key: number | string,
    compute: () => readonly RecordStep[],
  ): readonly RecordStep[] {
    const memo = (this.memos[number] ??= new Map<number | string, readonly RecordStep[]>());
    let steps = memo.get(key);
    if (!steps) memo.set(key, (steps = compute()));
    return steps;
  }

  private change(memo: number[], number: number, compute: () => Record): number {
    return (memo[number] ??= this.intern(compute()));
  }

  private record(number: number): Record {
    return this.records[number] as Record;
  }

  /** Returns null if nothing changes, or if an assertion in the production code stops the step. */
  private stepOf(number: number, action: string, act: (replica: Replica) => void): RecordStep | null {
    const replica = this.build(this.record(number));
    try {
      act(replica);
    } catch (error) {
      if (error instanceof InvariantError) return null;
      throw error;
    }
    const to = this.intern(this.readOut(this.record(number), replica));
    const learned = replica.out.chosen.map(({ slot, value }) => ({ slot, value: nameOf(value) }));
    return to === number && learned.length === 0 ? null : { to, action, learned };
  }

  private build({ synced, memory }: Record): Replica {
    const log: RecoveredLog = recovered(1, {
      promised: memory.promised,
      chosenThrough: memory.mark,
      configurations: this.scope.initialConfigurations,
      accepted: memory.entries,
    });
    const out = new Outbox();
    // If chosenThrough is not on disk yet, it is persisted with the next write.
    if (memory.mark > synced.mark) out.persistChosenThrough(memory.mark);
    const configurations = new ConfigurationSequence(this.scope.initialConfigurations);
    const acceptor = new this.parts.acceptor(log, configurations, out);
    const learner = new this.parts.learner(
      { ...log, accepted: [] },
      configurations,
      () => acceptor,
      out,
      () => 0,
      () => [],
    );
    return { acceptor, learner, out };
  }

  private readOut(before: Record, { acceptor, out }: Replica): Record {
    const persist = out.takePersist();
    const early: number[] = [];
    const late: number[] = [];
    for (const { message } of out.afterPersist) {
      if (message.type !== 'promise' && message.type !== 'accepted') continue;
      const numbers = this.parts.leavesBeforeSync(message.type) ? early : late;
      if (message.type === 'promise')
        numbers.push(this.number({ type: 'promise', life: before.life, page: message }));
      else
        for (const slot of message.slots)
          numbers.push(this.acceptedNumber(before, acceptor, message.ballot, slot));
    }
    const synced = persist ? write(before.synced, persist) : before.synced;
    const entries = this.scope.slots.flatMap((slot) => acceptor.acceptedAt(slot) ?? []);
    return {
      ...before,
      synced,
      memory: { promised: acceptor.promised, entries, mark: acceptor.chosenThrough },
      waiting: union(
        before.waiting,
        late.filter((n) => !before.sent.includes(n)),
      ),
      sent: union(before.sent, early),
    };
  }

  private acceptedNumber({ life }: Record, acceptor: Acceptor, ballot: Ballot, slot: Slot): number {
    const value = nameOf((acceptor.acceptedAt(slot) as SlotEntry).value);
    return this.number({ type: 'accepted', life, ballot, slot, value });
  }

  private receive(replica: Replica, number: number, message: Broadcast): void {
    const from = message.ballot.replicaId;
    switch (message.type) {
      case 'prepare':
        return this.prepare(replica, number, message.ballot, this.scope.slots[0] as Slot);
      case 'accept': {
        const value = this.scope.values.get(message.value) as Value;
        return replica.acceptor.onAccept(from, { ...message, value, chosenThrough: 1 }, true);
      }
      case 'chosen-through': {
        const { ballot, slot } = message;
        const digest = { slot: 0, hash: '' };
        const heartbeat = { type: 'heartbeat', ballot, round: 1, chosenThrough: slot, digest } as const;
        if (replica.acceptor.hasNoHigherPromise(heartbeat))
          replica.learner.onLeaderChosenThrough(from, ballot, slot);
      }
    }
  }

  private prepare({ acceptor }: Replica, number: number, ballot: Ballot, fromSlot: Slot): void {
    if (!this.scope.answersAgain && this.hasAnswered(number, ballot, fromSlot)) return;
    acceptor.onPrepare(ballot.replicaId, { type: 'prepare', ballot, fromSlot });
  }

  private hasAnswered(number: number, ballot: Ballot, fromSlot: Slot): boolean {
    const { life, sent, waiting } = this.record(number);
    return [...sent, ...waiting].some((n) => {
      const said = this.said[n];
      if (said?.type !== 'promise' || said.life !== life) return false;
      return said.page.fromSlot === fromSlot && said.page.ballot.counter === ballot.counter;
    });
  }

  private pagesAsked(number: number): [Ballot, Slot][] {
    const { life, sent } = this.record(number);
    return sent.flatMap((n): [Ballot, Slot][] => {
      const said = this.said[n];
      if (said?.type !== 'promise' || said.page.throughSlot === null || said.life !== life) return [];
      return [[said.page.ballot, said.page.throughSlot + 1]];
    });
  }

  private number(said: Promised | Accepted): number {
    return intern(this.said, this.saidNumbers, keyOfSaid(said), said);
  }

  private intern(record: Record): number {
    const disk = keyOfLog(record.disk);
    const synced = keyOfLog(record.synced);
    const whole = disk === synced ? { ...record, synced: record.disk } : record;
    const { life, memory, waiting, sent } = record;
    const key = `${life}|${disk}|${synced}|${keyOfLog(memory)}|${waiting.join()}|${sent.join()}`;
    return intern(this.records, this.numbers, key, whole);
  }
}

/** One interned list per record. */
class Lists<T extends Promised | Accepted> {
  private readonly byRecord: List<T>[] = [];
  private readonly byContents = new Map<string, List<T>>();

  of(number: number, compute: () => readonly T[]): List<T> {
    return (this.byRecord[number] ??= this.intern(compute()));
  }

  private intern(items: readonly T[]): List<T> {
    const key = items.map((said) => keyOfSaid(said)).join(' ');
    const list = this.byContents.get(key) ?? { number: this.byContents.size, items };
    this.byContents.set(key, list);
    return list;
  }
}

export function nameOf(value: Value): string {
  return value.type === 'batch' ? String.fromCharCode(value.bytes[0] ?? 0) : value.type;
}

export function describe(broadcast: Broadcast): string {
  const of = nameOfBallot(broadcast.ballot);
  switch (broadcast.type) {
    case 'prepare':
      return `prepare ${of}`;
    case 'accept':
      return `accept ${of} slot ${broadcast.slot} = ${broadcast.value}`;
    case 'chosen-through':
      return `"${of}: chosen through ${broadcast.slot}"`;
  }
}

function freshRecord(life: number, sent: readonly number[]): Record {
  const log: Log = { promised: recovered(1).promised, mark: 1, entries: [] };
  return { life, disk: log, synced: log, memory: log, waiting: [], sent };
}

function write(log: Log, persist: Persist): Log {
  const entries = new Map(log.entries.map((entry) => [entry.slot, entry]));
  for (const entry of persist.entries) entries.set(entry.slot, entry);
  return {
    promised: persist.promised ?? log.promised,
    mark: persist.chosenThrough ?? log.mark,
    entries: [...entries.values()].sort((a, b) => a.slot - b.slot),
  };
}

function intern<T>(list: T[], numbers: Map<string, number>, key: string, item: T): number {
  let number = numbers.get(key);
  if (number === undefined) {
    number = list.push(item) - 1;
    numbers.set(key, number);
  }
  return number;
}

function union(a: readonly number[], b: readonly number[]): number[] {
  return [...new Set([...a, ...b])].sort((x, y) => x - y);
}

function keyOfSaid(said: Promised | Accepted): string {
  if (said.type === 'accepted') return `a${said.life};${said.ballot.counter};${said.slot};${said.value}`;
  const { ballot, fromSlot, throughSlot, chosenThrough, accepted } = said.page;
  const entries = accepted.map((entry) => keyOfEntry(entry)).join();
  return `p${said.life};${ballot.counter};${fromSlot};${throughSlot};${chosenThrough};${entries}`;
}

function keyOfEntry({ slot, ballot, value, chosen }: SlotEntry): string {
  return `${slot}:${ballot.counter}${nameOf(value)}${chosen ? '!' : ''}`;
}

function keyOfLog({ promised, mark, entries }: Log): string {
  return `${promised.counter};${mark};${entries.map((entry) => keyOfEntry(entry)).join()}`;
}

function nameOfBallot(of: Ballot): string {
  return `${of.counter}.${of.replicaId}`;
}
