/** What the client at one site does for the `sites` benchmark. It runs in a process of its own (client-process.ts). */
import { connect, type KvdClient } from '@kvd/client';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Site } from './layouts.js';

export const OPERATIONS = ['put', 'get', 'lock', 'unlock'] as const;
export type Operation = (typeof OPERATIONS)[number];

const TIMEOUT_MS = 30_000;
/** The pause between the operations of a continuous load, which leaves the CPUs to the replicas and the proxies. */
const THINK_MS = 5;
const WARM_UP_LOOPS = 8;

/** What a client has observed between startProbes() and stopProbes(). Times are from `Date.now()`. */
export interface ProbeResults {
  /** The keys whose writes were acknowledged. */
  readonly acknowledgedKeys: string[];
  readonly writeTimesMs: number[];
  readonly staleReadTimesMs: number[];
  /** The number of stale reads that returned an older state than an earlier one. */
  regressions: number;
}

export class ClientTasks {
  private isProbing = false;
  private probes: Promise<ProbeResults> | undefined;

  private constructor(
    private readonly site: Site,
    private readonly kv: KvdClient,
    private readonly staleKv: KvdClient,
  ) {}

  /** The stale client is not told its site, so it has to find the nearest replica by itself. */
  static async connect(site: Site, endpoints: readonly string[]): Promise<ClientTasks> {
    const options = { endpoints, timeoutMs: TIMEOUT_MS, connectTimeoutMs: TIMEOUT_MS };
    const [kv, staleKv] = await Promise.all([
      connect(options),
      connect({ ...options, consistency: 'stale' }),
    ]);
    await kv.put(site, 'initial');
    return new ClientTasks(site, kv, staleKv);
  }

  /** Runs the operations for `durationMs` in many loops at once, so that V8 compiles the code that they use. */
  async warmUp(durationMs: number): Promise<void> {
    const endMs = performance.now() + durationMs;
    const loop = async (_: unknown, index: number): Promise<void> => {
      while (performance.now() < endMs) await this.measureOperations(1, `${this.site}-${index}`);
    };
    await Promise.all(Array.from({ length: WARM_UP_LOOPS }, loop));
  }

  /** Runs the operations one after the other, `count` times, and returns their latencies in ms. */
  async measureOperations(count: number, key: string = this.site): Promise<Record<Operation, number[]>> {
    const { kv } = this;
    const samples: Record<Operation, number[]> = { put: [], get: [], lock: [], unlock: [] };
    for (let round = 0; round < count; round++) {
      await timed(samples.put, () => kv.put(key, `value ${round}`));
      await timed(samples.get, () => kv.get(key));
      const lock = await timed(samples.lock, () => kv.lock.acquire(`lock-${key}`));
      await timed(samples.unlock, () => lock.release());
    }
    return samples;
  }

  /** Makes stale reads for `durationMs`, and returns their latencies in ms. */
  async measureStaleReads(durationMs: number, maxStalenessMs?: number): Promise<number[]> {
    const options = {
      consistency: 'stale',
      ...(maxStalenessMs !== undefined && { maxStalenessMs }),
    } as const;
    const samples: number[] = [];
    const endMs = performance.now() + durationMs;
    while (performance.now() < endMs) {
      await timed(samples, () => this.staleKv.get(this.site, options));
      await sleep(THINK_MS);
    }
    return samples;
  }

  /** Starts to write new keys and to make stale reads, both continuously. */
  async startProbes(): Promise<void> {
    const results: ProbeResults = {
      acknowledgedKeys: [],
      writeTimesMs: [],
      staleReadTimesMs: [],
      regressions: 0,
    };
    let sequence = 0;
    let highestCount = 0;
    const write = async (): Promise<void> => {
      const key = `probe/${this.site}/${++sequence}`;
      await this.kv.put(key, key);
      results.acknowledgedKeys.push(key);
      results.writeTimesMs.push(Date.now());
    };
    const read = async (): Promise<void> => {
      // The number of probe keys only grows, so it shows how recent the state is that was read.
      const count = await this.staleKv.count({ prefix: 'probe/' });
      if (count < highestCount) results.regressions += 1;
      highestCount = Math.max(highestCount, count);
      results.staleReadTimesMs.push(Date.now());
    };
    this.isProbing = true;
    this.probes = Promise.all([this.repeatWhileProbing(write), this.repeatWhileProbing(read)]).then(
      () => results,
    );
  }

  async stopProbes(): Promise<ProbeResults> {
    if (this.probes === undefined) throw new Error('the probes were not started');
    this.isProbing = false;
    return this.probes;
  }

  /** Returns those of the probes' keys that a linearizable scan does not find with their value. */
  async findMissing(keys: readonly string[]): Promise<string[]> {
    const values = new Map<string, string>();
    for await (const entry of this.kv.scan({ prefix: 'probe/' })) values.set(entry.key, entry.text());
    return keys.filter((key) => values.get(key) !== key);
  }

  /** A failed operation records nothing, so it shows as a pause. */
  private async repeatWhileProbing(operation: () => Promise<void>): Promise<void> {
    while (this.isProbing) {
      await operation().catch(() => undefined);
      await sleep(THINK_MS);
    }
  }
}

async function timed<T>(samples: number[], operation: () => Promise<T>): Promise<T> {
  const startMs = performance.now();
  const result = await operation();
  samples.push(performance.now() - startMs);
  return result;
}
