/**
 * One run of `kvctl bench`, the load generator for a running cluster. The command calls `loadKeys()` to write the
 * initial keys, `measure()` to warm up and then measure, and `removeKeys()` to clean up.
 *
 * The load comes from concurrent worker loops, each with one operation in flight. A pacer tells each worker when to
 * start its next operation: at once (closed loop, `rate` is null), or at a fixed rate (open loop). The meter records
 * latencies and throughput.
 */
import type { KvdClient } from '@kvd/client';
import { randomBytes } from 'node:crypto';
import { setImmediate, setTimeout } from 'node:timers/promises';
import { seededRandom } from '../random.js';
import { BenchKeys } from './keys.js';
import { Meter } from './meter.js';
import { Metronome } from './metronome.js';
import { JOURNAL, makeOperations } from './operations.js';
import { ClosedLoop, OpenLoop } from './pacer.js';
import { Progress } from './progress.js';
import type { BenchOutcome } from './report.js';
import { ValueGenerator } from './values.js';
import { whenAborted, Watchers } from './watchers.js';
import { type BenchSettings, operationChooser } from './workloads.js';

/** Limits on the puts that are in flight while the initial keys are written: their number, and their total size. */
const LOADING_IN_FLIGHT_MAX = 1_024;
const LOADING_BYTES_MAX = 16 * 1024 * 1024;
/** An open loop begins this much later, so that the thread of its high-resolution timer (`Metronome`) can start. */
const TIMER_STARTUP_MS = 100;
/** After an interruption, in-flight operations get only this long to finish. */
const DRAIN_AFTER_STOP_MS = 1_000;
/** Keys per range deletion. Replicas serve no other requests while they apply one. */
const DELETE_BATCH_KEYS = 1_000;

export class Bench {
  readonly keys: BenchKeys;
  readonly meter = new Meter();
  private readonly values: ValueGenerator;
  private readonly progress = new Progress();

  /** Loading and measuring end early when `stop` fires. */
  constructor(
    private readonly settings: BenchSettings,
    private readonly clients: readonly KvdClient[],
    private readonly stop: AbortSignal,
  ) {
    // Each run has its own prefix, so that it disturbs no other run and no keys under bench/.
    this.keys = new BenchKeys(`bench/${randomBytes(4).toString('hex')}/`, settings.keys);
    // The values get a random sequence of their own, apart from the one that chooses operations and keys.
    this.values = new ValueGenerator(seededRandom(settings.seed + 1), settings.valueBytes);
  }

  /** Writes the initial keys, of which there are `keys.loaded`. @throws KvdError of the first put that failed */
  async loadKeys(): Promise<void> {
    const { keys, values, stop, progress } = this;
    let nextKeyIndex = 0;
    let storedCount = 0;
    const failures: unknown[] = [];
    progress.begin({ name: 'loading', total: keys.loaded, done: () => storedCount });
    await this.runWorkers(
      // The + 1 avoids a division by zero when values are empty.
      Math.min(LOADING_IN_FLIGHT_MAX, Math.ceil(LOADING_BYTES_MAX / (values.bytes + 1))),
      async (client) => {
        while (nextKeyIndex < keys.loaded && failures.length === 0 && !stop.aborted)
          await client.put(keys.name(nextKeyIndex++), values.next()).then(
            () => storedCount++,
            (error) => failures.push(error),
          );
      },
    );
    progress.end();
    if (failures.length > 0) throw failures[0];
  }

  /**
   * Runs the warm-up and the measurement. Latencies and throughput go into `meter`; the result holds the other figures.
   * The `watch` workload also opens watches on the keys. `timeoutMs` limits the wait for those watches to start, and
   * again the wait for their last events.
   */
  async measure(timeoutMs: number): Promise<BenchOutcome> {
    const { settings, clients, keys, values, meter, progress, stop } = this;
    const { workload, rate, count } = settings;
    const now = (): number => performance.now();
    const random = seededRandom(settings.seed);
    const watchers = new Watchers(meter);
    await watchers.open(clients, keys.prefix, settings.watchers, stop, timeoutMs);
    const operations = makeOperations(workload, keys, values, random, watchers);
    const chooseKind = operationChooser(workload.mix, random);

    // The warm-up runs from `beginMs` to `measureMs`, and the measurement from there to `endMs`. `endMs` is Infinity if
    // only the number of operations (`count`) limits the run.
    const beginMs = now() + (rate === null ? 0 : TIMER_STARTUP_MS);
    const measureMs = beginMs + settings.warmUpMs;
    const endMs = measureMs + settings.durationMs;
    const schedule = { beginMs, measureMs, endMs, count };
    const pacer = rate === null ? new ClosedLoop(schedule, now) : new OpenLoop(schedule, rate, now);
    const metronome =
      pacer instanceof OpenLoop ? new Metronome(beginMs, pacer.intervalMs, () => pacer.tick()) : null;
    meter.open(measureMs, endMs);
    progress.begin({
      name: 'measuring',
      ...(Number.isFinite(endMs)
        ? { total: Math.round(endMs - beginMs), done: () => Math.round(now() - beginMs) }
        : { total: count, done: () => meter.stats().count }),
      operations: () => meter.completed,
      failures: () => meter.failures,
    });

    // The number of workers still running. After an interruption, each of them stands for one unfinished operation.
    let unfinished = settings.inFlight;
    const workers = this.runWorkers(unfinished, async (client) => {
      for (;;) {
        const scheduled = pacer.nextStartMs();
        const startMs = scheduled instanceof Promise ? await scheduled : scheduled;
        if (startMs === null) break;
        const kind = chooseKind();
        try {
          const result = await operations[kind](client, startMs);
          // The last argument says whether the key was found: an operation resolves with undefined if it was not.
          meter.recordSuccess(kind, startMs, now(), result !== undefined);
        } catch (error) {
          meter.recordFailure(kind, startMs, error);
          // The client may reject an operation immediately, without sending it. Yield to the event loop so that other
          // work can run.
          await setImmediate();
        }
      }
      unfinished--;
    });
    const interrupted = whenAborted(stop).then(() => {
      pacer.stop();
      meter.close(now());
      return setTimeout(DRAIN_AFTER_STOP_MS, undefined, { ref: false });
    });

    const cpuStartMs = now();
    const cpuBefore = process.cpuUsage();
    try {
      await Promise.race([workers, interrupted]);
      meter.close(now());
      const { user, system } = process.cpuUsage(cpuBefore);
      // In cores: CPU time (converted from µs) divided by elapsed time.
      const clientCpu = (user + system) / 1000 / (now() - cpuStartMs);
      await watchers.drainAndClose(AbortSignal.any([stop, AbortSignal.timeout(timeoutMs)]));
      return { skipped: pacer.skipped, unfinished, watchersBehind: watchers.laggingCount, clientCpu };
    } finally {
      progress.end();
      await metronome?.stop();
    }
  }

  /** Deletes the keys of the run, also those that it inserted. @throws KvdError */
  async removeKeys(): Promise<void> {
    const { keys, progress, settings } = this;
    const client = this.clients[0] as KvdClient;
    let keyIndex = 0;
    // Keys are numbered from 0. `keys.end` is one more than the highest number in use.
    progress.begin({ name: 'removing', total: keys.end, done: () => keyIndex });
    try {
      for (; keyIndex < keys.end; keyIndex += DELETE_BATCH_KEYS)
        await client.deleteRange({
          from: keys.name(keyIndex),
          to: keys.name(Math.min(keys.end, keyIndex + DELETE_BATCH_KEYS)),
        });
      if (settings.workload.mix.append === undefined) return;
      // The `append` workload writes to a journal (kvd's append-only list of records). The journal is emptied but not
      // deleted, because all runs share it.
      const journal = client.journal(JOURNAL);
      const { first, last } = await journal.bounds();
      if (first <= last) await journal.trim({ before: last + 1 });
    } finally {
      progress.end();
    }
  }

  /** Runs `count` concurrent worker loops, which share the connections. */
  private runWorkers(count: number, worker: (client: KvdClient) => Promise<void>): Promise<unknown> {
    const { clients } = this;
    return Promise.all(
      Array.from({ length: count }, (_, index) => worker(clients[index % clients.length] as KvdClient)),
    );
  }
}
