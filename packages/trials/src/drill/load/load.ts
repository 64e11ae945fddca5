/**
 * Runs the clients of a drill. Each does one operation after the other, and records what it asked and what it
 * was told. The times of the successes show how long the cluster served nobody.
 */
import { type Completion, HistoryRecorder } from '@kvd/checker';
import { setTimeout as sleep } from 'node:timers/promises';
import { seededRandom } from '../../random.js';
import { DataLoad } from '../model/data-load.js';
import { type DrillClient, FaithfulClient, openRoamingClient } from './drill-client.js';
import { type DrillCall, SHARED_KEYS, Workload } from './workload.js';

export interface LoadOptions {
  readonly clients: number;
  readonly seed: number;
  /** The array changes in place when a replica is replaced. */
  readonly endpoints: readonly string[];
  /** Returns the milliseconds since the drill began. */
  readonly now: () => number;
}

/**
 * The average pause between two operations of a client. The cluster should keep the machine busy, not the
 * clients.
 */
const THINK_MS = 3;
/** The pause after a failure, which may come at once when nobody listens. */
const FAILURE_PAUSE_MS = 60;
const READS: readonly string[] = ['get', 'scan', 'audit'];

export class Load {
  readonly recorder: HistoryRecorder;
  /** Transactions and watchers, which the recorder cannot record. */
  readonly data = new DataLoad();
  /** The outcomes of all operations, also of those in `data`. */
  readonly counts = { ok: 0, fail: 0, unknown: 0 };
  /** The time of each success, ascending. */
  readonly successes: number[] = [];
  /** The number of refusals by error code. */
  readonly errors = new Map<string, number>();
  private readonly lastSuccess: number[];
  /** The time of the last successful write of each client. */
  private readonly lastWrite: number[];
  private readonly workloads: Workload[];
  private readonly loops: Promise<void>[] = [];
  private clients: DrillClient[] = [];
  private stopping = false;

  constructor(private readonly options: LoadOptions) {
    const { now, clients, seed } = options;
    this.recorder = new HistoryRecorder({ now });
    this.lastSuccess = Array.from({ length: clients }, () => Number.NEGATIVE_INFINITY);
    this.lastWrite = [...this.lastSuccess];
    this.workloads = Array.from({ length: clients }, (_, index) => {
      return new Workload(nameOf(index), clients, seededRandom(seed * 1_009 + index));
    });
  }

  /** Starts all clients. Resolves once they work. */
  async start(): Promise<void> {
    const { clients, endpoints } = this.options;
    await this.data.open(endpoints);
    const opening = Array.from({ length: clients }, async (_, index): Promise<DrillClient> => {
      const addressOf = (): string => endpoints[(index >> 1) % endpoints.length] ?? '';
      const name = nameOf(index);
      return index % 2 === 0 ? openRoamingClient(endpoints, name) : new FaithfulClient(addressOf, name);
    });
    this.clients = await Promise.all(opening);
    this.loops.push(
      ...this.workloads.flatMap((workload, index) => {
        const client = this.clients[index];
        return client === undefined ? [] : [this.work(client, workload, index)];
      }),
    );
  }

  /** Waits for operations under way and begins no more. @throws what a client threw that is not an outcome */
  async stop(): Promise<void> {
    this.stopping = true;
    await Promise.all(this.loops);
    await this.data.settle();
    await Promise.all(this.clients.map((client) => client.close()));
  }

  /** Every key that a client may have written. */
  get keys(): string[] {
    return [...SHARED_KEYS, ...this.workloads.flatMap((workload) => workload.ownKeys)];
  }

  /** Has every client succeeded since this time, with a write among the successes? */
  allSucceededSince(sinceMs: number): boolean {
    return [...this.lastSuccess, ...this.lastWrite].every((last) => last > sinceMs);
  }

  /** The longest time without a success in an interval, and when it began. */
  longestGap(fromMs: number, toMs: number): { readonly ms: number; readonly atMs: number } {
    let longest = { ms: 0, atMs: fromMs };
    let last = fromMs;
    for (const at of [...this.successes.filter((time) => time > fromMs && time < toMs), toMs]) {
      if (at - last > longest.ms) longest = { ms: at - last, atMs: last };
      last = at;
    }
    return longest;
  }

  private async work(client: DrillClient, workload: Workload, index: number): Promise<void> {
    const random = seededRandom(this.options.seed * 2_003 + index);
    while (!this.stopping) {
      const data = this.data.next(random);
      const call = data ?? workload.next();
      const completion = await (data === null
        ? this.operate(client, call as DrillCall, index)
        : this.data.perform(client, data));
      this.counts[completion.outcome] += 1;
      if (completion.outcome === 'ok') {
        const nowMs = this.options.now();
        this.successes.push(nowMs);
        this.lastSuccess[index] = nowMs;
        if (!READS.includes(call.op)) this.lastWrite[index] = nowMs;
        await sleep(Math.random() * THINK_MS * 2);
      } else {
        this.noteError(completion.error ?? '');
        await sleep(FAILURE_PAUSE_MS);
      }
    }
  }

  /** Runs an operation and records it for the checker. */
  private async operate(client: DrillClient, call: DrillCall, index: number): Promise<Completion> {
    const id = this.recorder.invoke(nameOf(index), call);
    const completion = await client.perform(call);
    this.recorder.complete(id, completion);
    return completion;
  }

  private noteError(error: string): void {
    const code = /KVD_[A-Z_]+/.exec(error)?.[0] ?? 'no answer';
    this.errors.set(code, (this.errors.get(code) ?? 0) + 1);
  }
}

function nameOf(index: number): string {
  return `c${index + 1}`;
}
