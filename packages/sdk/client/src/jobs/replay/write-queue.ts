/** The writes that a handler's calls have asked for. They are committed in order, and together where they can be. */
import { type TxnOperation } from '@kvd/store-protocol';
import { type Call, isRefusal } from './call.js';

export interface Write {
  /** An estimate of its size. */
  readonly bytes: number;
  /** Set if this write begins a call that the history does not have. */
  readonly newCall?: () => Call | undefined;
  /** True for a transaction, and for the call of a child. */
  readonly isEffect?: boolean;
  /** Set if this write adds a wait for a signal. */
  readonly receiver?: () => Call | undefined;
  /** Set if this write withdraws the waits behind its own wait too: the name of their signal. */
  readonly displaces?: () => string | undefined;
  /** Set if this write adds a wait for a signal again: its number. It then goes first, so that no newer wait overtakes it. */
  readonly formerTurn?: () => number | undefined;
  /** `once`: it must not be repeated if its outcome is unknown. Both kinds have a transaction of their own. */
  isolation?: 'alone' | 'once' | undefined;
  /** True if the job may be suspended in the same transaction, because nothing is left to do after it. */
  readonly allowsSuspension?: () => boolean;
  /** Called when its turn has come. Throws if it can never be stored. */
  operations(): readonly TxnOperation[];
  onCommitted(revision: number): void;
  onFailed(error: unknown): void;
}

export interface WriteBatch {
  readonly writes: readonly Write[];
  readonly operations: readonly TxnOperation[];
}

/** Both are well below the limits of a transaction. A single write may exceed the size. */
const BATCH_WRITES_MAX = 500;
const BATCH_BYTES_MAX = 512 * 1024;

export class WriteQueue {
  private writes: Write[] = [];

  get isEmpty(): boolean {
    return this.writes.length === 0;
  }

  add(write: Write): void {
    this.writes.push(write);
  }

  get hasEffect(): boolean {
    return this.writes.some(({ isEffect }) => isEffect);
  }

  get newCalls(): Call[] {
    return this.writes.flatMap(({ newCall }) => newCall?.() ?? []);
  }

  drop(isDropped: (write: Write) => boolean): void {
    this.writes = this.writes.filter((write) => !isDropped(write));
  }

  /** A batch without the transactions and children that the handler has called. */
  takeBatchWithoutEffects(): WriteBatch {
    const effects = this.writes.filter(({ isEffect }) => isEffect);
    this.drop(({ isEffect = false }) => isEffect);
    const batch = this.takeBatch();
    this.writes.push(...effects);
    return batch;
  }

  takeBatch(): WriteBatch {
    const numberOf = (write: Write): number => write.formerTurn?.() ?? Number.MAX_SAFE_INTEGER;
    this.writes.sort((a, b) => numberOf(a) - numberOf(b));
    const batch = { writes: [] as Write[], operations: [] as TxnOperation[] };
    for (const write of this.writes.splice(0, this.batchLength())) {
      try {
        batch.operations.push(...write.operations());
        batch.writes.push(write);
      } catch (error) {
        write.onFailed(error);
      }
    }
    return batch;
  }

  private batchLength(): number {
    if (this.writes.length < 2) return this.writes.length;
    let count = 0;
    let bytes = 0;
    const lastIds = new Map<string, string>();
    const [added, displaced] = [new Set<string | undefined>(), new Set<string | undefined>()];
    for (const write of this.writes) {
      const [receiver, signal] = [write.receiver?.(), write.displaces?.()];
      // The displaced waits return only in the next transaction, so this one must add no other wait for their signal.
      if (displaced.has(receiver?.name) || added.has(signal)) break;
      if (receiver !== undefined) added.add(receiver.name);
      if (signal !== undefined) displaced.add(signal);
      // The waits of one transaction receive a signal in the alphabetical order of their ids, in which `go#10` precedes `go#2`.
      const { name = '', storedId = '' } = receiver ?? {};
      if (storedId < (lastIds.get(name) ?? '')) break;
      lastIds.set(name, storedId);
      bytes += write.bytes;
      const mustSplit = write.isolation !== undefined || this.writes[0]?.isolation !== undefined;
      if (count > 0 && (mustSplit || count === BATCH_WRITES_MAX || bytes > BATCH_BYTES_MAX)) break;
      count += 1;
    }
    return count;
  }

  /** `commit` returns the revision. If it is refused, the writes are tried one by one, to find the one at fault. */
  async settle({ writes }: WriteBatch, commit: Promise<number>): Promise<void> {
    let revision: number;
    try {
      revision = await commit;
    } catch (error) {
      if (writes.length === 0) throw error;
      if (writes.length === 1 || !isRefusal(error)) return writes.forEach((write) => write.onFailed(error));
      for (const write of writes) write.isolation = 'alone';
      this.writes = [...writes, ...this.writes];
      return;
    }
    for (const write of writes) write.onCommitted(revision);
  }
}
