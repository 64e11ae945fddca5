/**
 * Leader election: at most one leader at a time, visible to all clients. This elects among application processes; it is
 * not the cluster's Paxos leader. Each candidate creates a leased key under `kvd/election/NAME/`, and the candidate
 * with the oldest key leads, as with a lock (wait-queue.ts).
 */
import { KvdError, TIMEOUT_MS_MAX } from '@kvd/store-protocol';
import { isTimeout } from '../abort.js';
import type { Bytes } from '../bytes.js';
import { type Entry, toValue, type Value } from '../entry.js';
import { Fenced } from './fenced.js';
import type { MutationOptions, OperationOptions, ReadOptions } from '../options.js';
import { badRequest } from '../checks.js';
import { contend, type ContendOptions } from './contender.js';
import type { Ownership } from './ownership.js';
import type { ClientContext } from '../client-context.js';
import { contenders } from './wait-queue.js';
import { op } from '../txn.js';
import type { Writes } from '../writes.js';

/** Options of `election.campaign()`. */
export type CampaignOptions = ContendOptions;

/** The current leader, as others see it, with the value that it campaigned with or proclaimed last. */
export interface Leader extends Value {
  /** Fencing token. Each leader has a higher one than those before it. */
  readonly token: number;
  /** The leader's key in the cluster. */
  readonly key: string;
}

/** Leadership that this client holds. It is kept alive in the background until resign(). */
export class Leadership extends Fenced {
  /** @internal */
  constructor(
    /** The name of the election. */
    readonly election: string,
    writes: Writes,
    ownership: Ownership,
  ) {
    super(writes, ownership);
  }

  /**
   * Changes the value that other clients see.
   * @throws KvdError KVD_LOCK_LOST: this client is no longer the leader
   */
  async proclaim(value: Bytes, options?: MutationOptions): Promise<void> {
    await this.txn()
      .then(op.put(this.key, value, { lease: this.ownership.lease.id }))
      .commit(options);
  }

  /** Passes leadership to the next candidate. Does nothing if leadership is already lost. */
  async resign(options?: MutationOptions): Promise<void> {
    await this.ownership.release(options);
  }

  /** Calls `resign()`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.resign();
  }
}

/** `kv.election(name)`: one named leader election. */
export class Election {
  private readonly prefix: string;

  /** @internal */
  constructor(
    private readonly context: ClientContext,
    /** The name of the election. */
    readonly name: string,
  ) {
    if (typeof name !== 'string' || name === '') throw badRequest('an election needs a name');
    this.prefix = `kvd/election/${name}/`;
  }

  /** Waits until this client is the leader. Others then see `value`. Rejects as kv.lock.acquire() does. */
  async campaign(value: Bytes, options: CampaignOptions = {}): Promise<Leadership> {
    const target = { prefix: this.prefix, description: `election '${this.name}'`, capacity: 1 };
    const ownership = await contend(this.context, target, value, options);
    return new Leadership(this.name, this.context.writes, ownership);
  }

  /** Reads the current leader. Resolves with undefined if there is none. */
  async leader(options?: ReadOptions): Promise<Leader | undefined> {
    const { entries } = await this.candidates(options);
    return toLeader(
      oldestCandidateOf(new Map(entries.map((e) => [e.key, candidateOf(e.key, e)])), this.prefix),
    );
  }

  /**
   * Observes the election: yields the current leader, and again after every change of leader or value; yields undefined
   * while there is no leader. No change is skipped, however slow the reader is. Ends without an error when the signal
   * fires or the client is closed, as a Watch does.
   */
  observe(options: OperationOptions = {}): AsyncIterableIterator<Leader | undefined> {
    // A generator's return() waits for a pending next(), so leaving the loop first aborts that wait.
    const loopExited = new AbortController();
    const signal =
      options.signal === undefined ? loopExited.signal : AbortSignal.any([options.signal, loopExited.signal]);
    const leaders = this.follow({ ...options, signal });
    return {
      [Symbol.asyncIterator]() {
        return this;
      },
      next: () => leaders.next(),
      return: async () => {
        loopExited.abort();
        await leaders.return();
        return { done: true, value: undefined };
      },
    };
  }

  /**
   * Reads the candidates, then tracks them with a watch, and yields each new leader. Starts over after a compaction.
   */
  private async *follow(
    options: OperationOptions & { readonly signal: AbortSignal },
  ): AsyncGenerator<Leader | undefined, void, void> {
    const { signal } = options;
    this.context.closedSignal.throwIfAborted();
    let isFirstRead = true;
    // The leader that was yielded last; undefined for "no leader".
    let lastYielded: Candidate | undefined;
    for (;;) {
      const current = await this.readCandidates(options, isFirstRead);
      if (current === null) return;
      const { entries, revision } = current;
      const candidatesByKey = new Map(entries.map((entry) => [entry.key, candidateOf(entry.key, entry)]));
      const initialLeader = oldestCandidateOf(candidatesByKey, this.prefix);
      if (isFirstRead || !isSame(lastYielded, initialLeader)) {
        lastYielded = initialLeader;
        yield toLeader(initialLeader);
      }
      isFirstRead = false;
      if (this.isEnded(signal)) return;
      const watch = this.context.watch({ prefix: this.prefix, fromRevision: revision + 1, signal });
      try {
        for await (const { events, more } of watch.batches()) {
          for (const [index, event] of events.entries()) {
            const key = event.keyText();
            if (event.type === 'delete') candidatesByKey.delete(key);
            else candidatesByKey.set(key, candidateOf(key, event));
            // A revision is atomic, so look for the leader only after its last event.
            if (!isLastOfRevision(events, index, more)) continue;
            const leader = oldestCandidateOf(candidatesByKey, this.prefix);
            if (isSame(lastYielded, leader)) continue;
            lastYielded = leader;
            yield toLeader(leader);
          }
        }
        return;
      } catch (error) {
        // The events are compacted, but the current state can be read.
        if (!(error instanceof KvdError && error.code === 'KVD_COMPACTED')) throw error;
      }
    }
  }

  /**
   * Reads all candidates. Returns null if the application has ended the iteration. The first read fails like any other
   * read; later reads are retried for as long as they time out or the cluster is unavailable.
   */
  private async readCandidates(
    options: OperationOptions & { readonly signal: AbortSignal },
    isFirst: boolean,
  ): Promise<{ entries: Entry[]; revision: number } | null> {
    for (;;) {
      try {
        return await this.candidates(isFirst ? options : { ...options, timeoutMs: TIMEOUT_MS_MAX });
      } catch (error) {
        if (this.isEnded(options.signal)) return null;
        const isTimeoutError = error instanceof KvdError && /^KVD_(TIMEOUT|UNAVAILABLE)$/.test(error.code);
        if (isFirst || !isTimeoutError) throw error;
      }
    }
  }

  /** Whether the application has ended the iteration, through the signal or by closing the client. */
  private isEnded(signal: AbortSignal): boolean {
    const { closedSignal } = this.context;
    return (
      (closedSignal.reason as KvdError | undefined)?.code === 'KVD_CLOSED' ||
      (signal.aborted && !isTimeout(signal))
    );
  }

  private candidates(options: ReadOptions | undefined): Promise<{ entries: Entry[]; revision: number }> {
    return this.context.reads.all({ prefix: this.prefix }, options);
  }
}

interface Candidate {
  readonly key: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly value: Uint8Array;
}

function candidateOf(
  key: string,
  {
    createRevision,
    modRevision,
    value,
  }: { createRevision: number; modRevision: number; value: Uint8Array | undefined },
): Candidate {
  return { key, createRevision, modRevision, value: value ?? new Uint8Array(0) };
}

/** Returns the candidate with the oldest key, which is the leader. */
function oldestCandidateOf(
  candidates: ReadonlyMap<string, Candidate>,
  prefix: string,
): Candidate | undefined {
  return contenders([...candidates.values()], prefix)[0];
}

/** True if `events[index]` ends its revision. `more` means that the batch's last revision continues in the next one. */
function isLastOfRevision(
  events: readonly { readonly modRevision: number }[],
  index: number,
  more: boolean,
): boolean {
  const nextEvent = events[index + 1];
  if (nextEvent === undefined) return !more;
  return nextEvent.modRevision !== events[index]?.modRevision;
}

function isSame(a: Candidate | undefined, b: Candidate | undefined): boolean {
  return a?.modRevision === b?.modRevision && a?.key === b?.key;
}

function toLeader(candidate: Candidate | undefined): Leader | undefined {
  if (candidate === undefined) return undefined;
  const { key, createRevision: token, value } = candidate;
  return { key, token, ...toValue(value, `'${key}'`) };
}
