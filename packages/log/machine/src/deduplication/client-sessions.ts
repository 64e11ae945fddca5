/**
 * The sessions of remote clients, and the results that they may not have received yet (docs/internals/LOG-CLIENTS.md).
 *
 * Rule C1: a call is applied only if its session is open, no later call of that session was, and the call that it must follow was.
 * Why safe: a session's number is never used again, so a session that has ended never returns, whatever the log still brings.
 *   Ending one is therefore safe at any time, and "at most once" depends on no clock.
 *
 * Rule C2: which sessions are open, and which of their calls are applied, follows from the log alone.
 * Why: a replica may lack a result, and tools number the commands without a machine. So the size of results decides only which
 *   results are kept.
 *
 * Rule C7: a session that is in use never makes way for another. At the limit, only an idle one does, and otherwise the new one is
 *   refused, unless its caller holds so few that it may use the reserve (capacity-reserve.ts).
 * Why: a caller that opens many sessions could otherwise end those of all others, and clients that crash could lock them out.
 *
 * Rule C9: a client that is connected to this replica loses results only if no other session has any. Abandoned results go first,
 *   and then those of the largest session.
 * Why: a client that exits without close() never acknowledges its last results. Each replica may decide differently (C2).
 */
import {
  bin,
  type ClusterMs,
  hasCapacityFor,
  MsgpackReader,
  MsgpackWriter,
  type OneOf,
  PAGE_BYTES_MAX,
  uint,
  Union,
  UsageByOwner,
} from '@kvd/protocol';
import { OUTCOME_BYTES_MAX, sessionFields, type SessionName } from '@kvd/protocol/machine';
import { type ClientGroup, ownerCodec } from '../wire.js';

export const CLIENT_SESSIONS_MAX = 10_000;
/** At the limit, a session that has been idle for longer than this is ended for a new one. */
const EVICTION_IDLE_MS = 60_000;
/** Above this, a session loses its results (C9). */
export const CLIENT_RESULT_BYTES_MAX = 256 * 1024 * 1024;
/** A live client acknowledges its results much sooner. */
const ABANDONED_MS = 10_000;
/** About what a result takes in memory besides its bytes. */
const RESULT_OVERHEAD_BYTES = 200;

/** A snapshot has these records. A result belongs to the session before it. */
const RECORDS = {
  counter: [1, { lastNumber: uint('session number') }],
  session: [
    2,
    {
      ...sessionFields,
      owner: ownerCodec,
      last: uint('sequence'),
      forgottenThrough: uint('sequence'),
      usedMs: uint('time'),
    },
  ],
  result: [3, { sequence: uint('sequence'), outcome: bin('outcome', OUTCOME_BYTES_MAX) }],
} as const;
type StoredRecord = OneOf<typeof RECORDS>;
const recordCodec = new Union<StoredRecord>('record of a client', RECORDS);

export class ClientSession {
  /** No call up to this one will be applied from now on. */
  last = 0;
  /** The results up to this call are gone. Of the later calls up to `last`, exactly those with a result were applied. */
  forgottenThrough = 0;
  resultBytes = 0;
  /** An ended session never changes again, so whoever still holds it can tell what became of its calls. */
  hasEnded = false;
  /** In ascending order. An empty outcome is one that this replica lacks. */
  readonly results: { readonly sequence: number; outcome: Uint8Array }[] = [];
  /** Its last connection to this replica. No snapshot has it. */
  #connection: WeakRef<{ readonly isClosed: boolean }> | null = null;

  constructor(
    readonly key: string,
    readonly number: number,
    /** Stands for the caller that has opened it. */
    readonly owner: string,
    public usedMs: ClusterMs,
  ) {}

  get isConnected(): boolean {
    return this.#connection?.deref()?.isClosed === false;
  }

  attach(connection: { readonly isClosed: boolean }): void {
    if (this.#connection?.deref() !== connection) this.#connection = new WeakRef(connection);
  }

  resultOf(sequence: number): ClientSession['results'][number] | undefined {
    const result = this.results[this.countThrough(sequence) - 1];
    return result?.sequence === sequence ? result : undefined;
  }

  /** The number of results up to this call. */
  countThrough(sequence: number): number {
    let [low, high] = [0, this.results.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.results[middle]?.sequence ?? 0) <= sequence) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

export class ClientSessions {
  /** The number of the session that was opened last. */
  lastNumber = 0;
  resultBytes = 0;
  /** The least recently used comes first. */
  private readonly byKey = new Map<string, ClientSession>();
  private readonly usage = new UsageByOwner();
  private loading: ClientSession | null = null;

  constructor(
    private readonly sessionsMax = CLIENT_SESSIONS_MAX,
    private readonly resultBytesMax = CLIENT_RESULT_BYTES_MAX,
  ) {}

  get size(): number {
    return this.byKey.size;
  }

  withKey(key: string): ClientSession | undefined {
    return this.byKey.get(key);
  }

  get({ key, number }: SessionName): ClientSession | undefined {
    const session = this.byKey.get(key);
    return session?.number === number ? session : undefined;
  }

  /** False while this state is too old to know the session. */
  hasEnded(name: SessionName): boolean {
    return name.number <= this.lastNumber && this.get(name) === undefined;
  }

  /** Returns false if the session is refused (C7). */
  open(key: string, owner: string, nowMs: ClusterMs): boolean {
    if (this.byKey.has(key)) return true;
    for (const session of this.byKey.values()) {
      if (this.size < this.sessionsMax || nowMs - session.usedMs <= EVICTION_IDLE_MS) break;
      this.end(session);
    }
    if (!hasCapacityFor(this.usage.get(owner), this.size, this.sessionsMax)) return false;
    this.lastNumber += 1;
    this.add(new ClientSession(key, this.lastNumber, owner, nowMs));
    return true;
  }

  close(name: SessionName): void {
    const session = this.get(name);
    if (session !== undefined) this.end(session);
  }

  expire(nowMs: ClusterMs, idleMs: number): void {
    if (this.byKey.size === 0) return;
    for (const session of this.byKey.values()) {
      if (nowMs - session.usedMs <= idleMs) return;
      this.end(session);
    }
  }

  /** Returns the session if the group may be applied (C1). The caller applies the calls after `last`, and then calls finish(). */
  admit(group: ClientGroup, nowMs: ClusterMs): ClientSession | null {
    const session = this.get(group);
    if (session === undefined || group.after > session.last) return null;
    session.usedMs = nowMs;
    this.byKey.delete(session.key);
    this.byKey.set(session.key, session);
    this.forget(session, group.acknowledged);
    return session;
  }

  finish(session: ClientSession, { through }: ClientGroup): void {
    session.last = Math.max(session.last, through);
  }

  /** It copies `outcome`, which may be a view of a large buffer. */
  addResult(session: ClientSession, sequence: number, outcome: Uint8Array): void {
    session.results.push({ sequence, outcome: new Uint8Array(outcome) });
    this.count(session, RESULT_OVERHEAD_BYTES + outcome.length);
    while (this.resultBytes > this.resultBytesMax) {
      const holders = [...this.byKey.values()].filter(({ resultBytes }) => resultBytes > 0);
      const elsewhere = holders.filter(({ isConnected }) => !isConnected);
      const victim =
        elsewhere.find(({ usedMs }) => session.usedMs - usedMs > ABANDONED_MS) ??
        (elsewhere.length > 0 ? elsewhere : holders).reduce((a, b) =>
          b.resultBytes > a.resultBytes ? b : a,
        );
      this.forget(victim, victim.results.at(-1)?.sequence ?? 0);
    }
  }

  /** Stores a peer's copy of an outcome that this replica lacks. */
  repairResult(session: ClientSession, sequence: number, outcome: Uint8Array): void {
    const result = session.resultOf(sequence);
    if (result?.outcome.length !== 0) return;
    result.outcome = new Uint8Array(outcome);
    if (this.get(session) === session) this.count(session, outcome.length);
  }

  /** The blocks of a snapshot. There are none until a client has opened a session, so a held upgrade can be rolled back. */
  capture(): Uint8Array[] {
    if (this.lastNumber === 0) return [];
    const blocks: Uint8Array[] = [];
    const writer = new MsgpackWriter();
    const write = (record: StoredRecord): void => {
      if (writer.length >= PAGE_BYTES_MAX / 2) blocks.push(writer.finish());
      recordCodec.write(writer, record);
    };
    write({ type: 'counter', lastNumber: this.lastNumber });
    for (const { key, number, owner, last, forgottenThrough, usedMs, results } of this.byKey.values()) {
      write({ type: 'session', key, number, owner, last, forgottenThrough, usedMs });
      for (const result of results) write({ type: 'result', ...result });
    }
    return [...blocks, writer.finish()];
  }

  /** Takes the blocks of capture(), in their order. */
  load(block: Uint8Array): void {
    for (const reader = new MsgpackReader(block); reader.remaining > 0;) {
      const record = recordCodec.read(reader);
      if (record.type === 'counter') this.lastNumber = record.lastNumber;
      else if (record.type === 'session') {
        const { key, number, owner, usedMs, last, forgottenThrough } = record;
        this.loading = Object.assign(new ClientSession(key, number, owner, usedMs), {
          last,
          forgottenThrough,
        });
        this.add(this.loading);
      } else this.addResult(this.loading as ClientSession, record.sequence, record.outcome);
    }
  }

  private forget(session: ClientSession, through: number): void {
    session.forgottenThrough = Math.max(session.forgottenThrough, through);
    let bytes = 0;
    for (const { outcome } of session.results.splice(0, session.countThrough(through)))
      bytes += RESULT_OVERHEAD_BYTES + outcome.length;
    this.count(session, -bytes);
  }

  private count(session: ClientSession, bytes: number): void {
    session.resultBytes += bytes;
    this.resultBytes += bytes;
  }

  private add(session: ClientSession): void {
    this.byKey.set(session.key, session);
    this.usage.add(session.owner, 1);
  }

  private end(session: ClientSession): void {
    this.usage.add(session.owner, -1);
    session.hasEnded = true;
    this.byKey.delete(session.key);
    this.resultBytes -= session.resultBytes;
  }
}
