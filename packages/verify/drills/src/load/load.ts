/**
 * The load generator of a drill (a fault-injection test): runs its clients and watchers. Each client performs
 * operations sequentially and records each request and its result. The timestamps of successes show how long the
 * cluster was unavailable.
 *
 * There are two kinds of operations. Plain puts, gets, deletes and scans go to `recorder`, for the linearizability
 * checker. "Data" operations go to `ledger`, for the invariant checker: transfers between bank accounts, increments of
 * a counter (`add`), and scans of all accounts (`audit`).
 */
import { type Completion, HistoryRecorder, type Operation } from '@kvd/checker';
import { connect, type ConnectOptions, type HistoryRevision, type KvdClient } from '@kvd/client';
import { messageOf, parseTxnJson } from '@kvd/store-protocol';
import { setTimeout as sleep } from 'node:timers/promises';
import { seededRandom } from '@kvd/load-generator';
import { DataInvariantChecker, type DataReport } from '../checks/invariant-checker.js';
import { Ledger } from '../checks/ledger.js';
import {
  CONNECT_MS,
  type DrillClient,
  PinnedHttpClient,
  OPERATION_MS,
  FailoverClient,
} from './drill-client.js';
import { ClientWatcher, StreamWatcher } from './watchers.js';
import {
  ACCOUNT_KEYS,
  INITIAL_BALANCE,
  BANK_PREFIX,
  COUNTER_KEY,
  type DataCall,
  type DrillCall,
  nextDataCall,
  SHARED_KEYS,
  Workload,
} from './workload.js';

/**
 * Think time: the average pause between two operations of a client. The cluster, not the clients, should keep the
 * machine busy.
 */
const THINK_MS = 3;
/** The pause after a failure, which can be immediate if nothing is listening. */
const FAILURE_PAUSE_MS = 60;
/** The plain operations that a warm-up takes at least. */
const WARM_UP_OPERATIONS = 60;
const READ_OPERATIONS: readonly string[] = ['get', 'scan', 'audit'];
/** Timeout of operations after all faults have been cleared. */
const FINAL_TIMEOUT_MS = 15_000;
/** Time for every watcher to see the last revision after all faults have been cleared. */
const WATCH_CATCH_UP_MS_MAX = 30_000;
const POLL_MS = 20;

export class LoadGenerator {
  /** Records puts, gets, deletes and scans for the checker. Transactions are in the ledger. */
  readonly recorder: HistoryRecorder;
  /** The number of operations that succeeded, definitely failed, or ended with an unknown outcome. */
  readonly counts = { ok: 0, fail: 0, unknown: 0 };
  /** The time of each success, ascending. */
  readonly successes: number[] = [];
  /** The number of operations that failed or had an unknown outcome, by error code. */
  readonly errors = new Map<string, number>();
  /** The HTTP watchers, which a drill can disconnect and move to another replica. */
  streams: readonly StreamWatcher[] = [];
  /** All watchers: `streams`, and one that uses the client library. */
  private watchers: readonly (StreamWatcher | ClientWatcher)[] = [];
  private readonly ledger = new Ledger();
  private readonly workloads: readonly Workload[];
  /** The time of the last successful write of each client. */
  private readonly lastWrites: number[];
  private readonly connections: KvdClient[] = [];
  /** One for each client. It resolves when the client has stopped. */
  private loops: readonly Promise<void>[] = [];
  private plainSuccesses = 0;
  private stopping = false;

  /** `endpoints` changes in place when a replica is replaced. `now` returns the milliseconds since the drill began. */
  constructor(
    private readonly setting: { readonly clients: number; readonly seed: number },
    private readonly endpoints: readonly string[],
    private readonly now: () => number,
  ) {
    const { clients, seed } = setting;
    this.recorder = new HistoryRecorder({ now });
    this.workloads = Array.from(
      { length: clients },
      // The multiplier is arbitrary. It gives each client a random sequence of its own.
      (_, index) => new Workload(`c${index + 1}`, clients, seededRandom(seed * 1_009 + index)),
    );
    this.lastWrites = this.workloads.map(() => Number.NEGATIVE_INFINITY);
  }

  /**
   * Opens the bank accounts, and starts all watchers and clients.
   * @throws KvdError if no replica responds
   */
  async start(): Promise<void> {
    const { endpoints } = this;
    // The first connection becomes `checkerClient`.
    await this.connect({ name: 'judge', timeoutMs: FINAL_TIMEOUT_MS });
    const libraryWatcher = new ClientWatcher(await this.connect({ name: 'watcher' }));
    this.streams = endpoints.map((_, index) => new StreamWatcher(endpoints, index));
    this.watchers = [...this.streams, libraryWatcher];
    // Turn compaction off (0 means no limit), because the invariant checker needs the whole history at the end.
    await this.checkerClient.setRetention({ keepRevisions: 0, keepMs: 0 });
    await this.checkerClient.transact(
      parseTxnJson(txn(ACCOUNT_KEYS.map((key) => put(key, INITIAL_BALANCE)))),
    );
    const clientStarters = this.workloads.map(async (workload, index) => {
      const { client: name } = workload;
      // Even clients use the client library. Odd clients use plain HTTP, and are spread over the replicas in turn.
      const client =
        index % 2 === 0
          ? new FailoverClient(await this.connect({ name, timeoutMs: OPERATION_MS }))
          : new PinnedHttpClient(() => endpoints[(index >> 1) % endpoints.length] ?? '', name);
      return () => this.runClient(client, workload, index);
    });
    this.loops = (await Promise.all(clientStarters)).map((startClient) => startClient());
  }

  /**
   * Stops starting operations, waits for those in flight, and queries the cluster for the outcome of unknown
   * transactions.
   * @throws any error of a client that is not an operation outcome
   */
  async stop(): Promise<void> {
    this.stopping = true;
    await Promise.all(this.loops);
    await this.ledger.resolveUnknown((name) => this.checkerClient.outcome(name));
  }

  async close(): Promise<void> {
    await Promise.all(this.watchers.map((watcher) => watcher.close()));
    await Promise.all(this.connections.map((kv) => kv.close()));
  }

  /** Every key that a client may have written. */
  get keys(): string[] {
    return [...SHARED_KEYS, ...this.workloads.flatMap((workload) => workload.writeOnceKeys)];
  }

  /** True once every check has operations to look at, however slow the machine is. */
  get isWarm(): boolean {
    const { tallies, audits } = this.ledger;
    const counts = [tallies.transfer.done.size, tallies.add.done.size, audits.length];
    return this.plainSuccesses >= WARM_UP_OPERATIONS && counts.every((count) => count > 0);
  }

  /** Returns true if every client has completed a write since this time. */
  allSucceededSince(sinceMs: number): boolean {
    return this.lastWrites.every((lastWriteMs) => lastWriteMs > sinceMs);
  }

  /** The longest time without a success in an interval, and when it began. */
  longestGap(fromMs: number, toMs: number): { readonly ms: number; readonly atMs: number } {
    let longest = { ms: 0, atMs: fromMs };
    let previousMs = fromMs;
    for (const successMs of [...this.successes.filter((time) => time > fromMs && time < toMs), toMs]) {
      if (successMs - previousMs > longest.ms) longest = { ms: successMs - previousMs, atMs: previousMs };
      previousMs = successMs;
    }
    return longest;
  }

  /** Reads the whole history of the cluster. @throws KvdError */
  history(): AsyncIterable<HistoryRevision> {
    // Start at revision 1 explicitly, so that the read fails if anything was compacted. By default it would silently
    // begin at the oldest retained revision.
    return this.checkerClient.history({ fromRevision: 1 });
  }

  /**
   * Runs the invariant checker. Call it when all replicas are up and all writes have stopped. `operations` are those
   * that the linearizability checker covers.
   */
  async checkData(operations: readonly Operation[]): Promise<DataReport> {
    const { watchers } = this;
    const checker = new DataInvariantChecker(this.ledger, watchers);
    try {
      for await (const revision of this.history()) checker.replay(revision);
      const deadlineMs = performance.now() + WATCH_CATCH_UP_MS_MAX;
      while (checker.awaitsWatchers && performance.now() < deadlineMs) await sleep(POLL_MS);
      checker.finish(operations);
    } catch (error) {
      checker.addFinding('history', `cannot be read: ${messageOf(error)}`);
    }
    return checker.report;
  }

  /** The client that sets up the accounts and reads the results. It generates no load. */
  private get checkerClient(): KvdClient {
    const [first] = this.connections;
    if (first === undefined) throw new Error('no client was opened');
    return first;
  }

  private async connect(options: Partial<ConnectOptions>): Promise<KvdClient> {
    const kv = await connect({ endpoints: this.endpoints, connectTimeoutMs: CONNECT_MS, ...options });
    this.connections.push(kv);
    return kv;
  }

  private async runClient(client: DrillClient, workload: Workload, index: number): Promise<void> {
    const random = seededRandom(this.setting.seed * 2_003 + index);
    const performAndRecord = async (call: DrillCall): Promise<Completion> => {
      const id = this.recorder.invoke(workload.client, call);
      const completion = await client.perform(call);
      this.recorder.complete(id, completion);
      if (completion.outcome === 'ok') this.plainSuccesses += 1;
      return completion;
    };
    while (!this.stopping) {
      const call = nextDataCall(random, this.ledger.transferRevisions) ?? workload.next();
      // Only plain operations have a `key` or a `prefix`.
      const completion = await ('key' in call || 'prefix' in call
        ? performAndRecord(call)
        : this.performBankOrCounterCall(client, call));
      this.counts[completion.outcome] += 1;
      if (completion.outcome === 'ok') {
        this.successes.push(this.now());
        if (!READ_OPERATIONS.includes(call.op)) this.lastWrites[index] = this.now();
        await sleep(Math.random() * THINK_MS * 2);
      } else {
        const code = /KVD_[A-Z_]+/.exec(completion.error ?? '')?.[0] ?? 'no answer';
        this.errors.set(code, (this.errors.get(code) ?? 0) + 1);
        await sleep(FAILURE_PAUSE_MS);
      }
    }
  }

  /** Runs an operation on the bank or the counter, and records the result in the ledger. */
  private async performBankOrCounterCall(client: DrillClient, call: DataCall): Promise<Completion> {
    const { ledger } = this;
    // This operation must not see or take an older revision than one that is already acknowledged.
    const highestRevisionAtStart = ledger.highestRevision;
    if (call.op === 'audit') {
      const read = await client.perform({ op: 'scan', prefix: BANK_PREFIX }, call.revision);
      ledger.recordAudit(call.revision, read, highestRevisionAtStart);
      return read;
    }
    const deltas =
      call.op === 'add' ? { [COUNTER_KEY]: 1 } : { [call.from]: -call.amount, [call.to]: call.amount };
    const operations: object[] = [];
    const compares: object[] = [];
    // Change each key by an atomic add, or else by compare-and-swap: read it, and write it if it is unchanged.
    for (const [key, delta] of Object.entries(deltas)) {
      if (call.op === 'add' || call.how === 'add') {
        operations.push({ add: { key, delta } });
        continue;
      }
      const read = await client.perform({ op: 'get', key });
      if (read.outcome !== 'ok') return read;
      compares.push({ key, modRevision: read.modRevision ?? 0 });
      operations.push(put(key, Number(read.value) + delta));
    }
    const completion = await client.transact(txn(operations, compares));
    ledger.recordTxn(call, completion, highestRevisionAtStart);
    return completion;
  }
}

/** Formats a transaction as JSON. */
function txn(operations: readonly object[], compares: readonly object[] = []): string {
  return `{"if":${JSON.stringify(compares)},"then":${JSON.stringify(operations)}}`;
}

function put(key: string, amount: number): object {
  return { put: { key, value: String(amount) } };
}
