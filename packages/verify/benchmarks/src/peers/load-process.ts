/**
 * The process that generates load in the `peers` benchmark, which compares kvd with other systems. Its argument names
 * the system, whose client library it loads. The parent (`LoadGenerator`) sends it commands over IPC: connect, preload,
 * measure, putSequentially, failover and close.
 *
 * The operations are `put`, `get` (linearizable), `stale` (a get that any member may serve), `append` (to one ordered
 * log) and `job` (add a job to a queue and wait until it is completed). Not every system supports all of them.
 */
import { randomBytes } from 'node:crypto';
import { createHistogram } from 'node:perf_hooks';
import { setImmediate } from 'node:timers/promises';
import { messageOf } from '@kvd/store-protocol';
import { ownCpuUs } from '../harness/measure.js';
import type { SystemName } from '../harness/system.js';
import { waitFor, withTimeout } from '../harness/wait.js';
import type { Connect, SystemClient } from './clients/system-client.js';
import type { Dataset, LoadCommands, LoadRequest, LoadResponse, OperationKind } from './load-protocol.js';

const PRELOAD_IN_FLIGHT = 1_024;
const FAILOVER_PUT_INTERVAL_MS = 10;
const PUTS_BEFORE_KILL = 20;
const DRAIN_TIMEOUT_MS = 30_000;
/** Values are slices of this buffer, so they are incompressible and cost nothing to generate. */
const VALUE_POOL = randomBytes(1 << 20);

const CLIENTS: Readonly<Record<SystemName, () => Promise<{ readonly connect: Connect }>>> = {
  kvd: () => import('./clients/kvd.js'),
  etcd: () => import('./clients/etcd.js'),
  zookeeper: () => import('./clients/zookeeper.js'),
  nats: () => import('./clients/nats.js'),
  redis: () => import('./clients/redis.js'),
};

/** Runs one operation. `sequence` selects its key (modulo the number of keys) and its value. */
type Operation = (sequence: number) => Promise<unknown>;

const systemName = process.argv[2] as SystemName;
/** Set by `connect`, which is always the first command. */
let client: SystemClient;
/** The number of puts that `putSequentially` has made. */
let sequentialPuts = 0;

const commands: LoadCommands = {
  async connect({ endpoints }) {
    const { connect } = await CLIENTS[systemName]();
    client = await connect(endpoints);
    return (['put', 'append', 'job', 'get', 'stale'] as const).filter((kind) => client[kind] !== undefined);
  },

  /** Writes the keys numbered `from` to `keys` - 1, in batches if the client supports that. */
  async preload({ from = 0, keys, valueBytes }) {
    const { batchPut, create = client.put } = client;
    const batchSize = batchPut?.keysMax ?? 1;
    let next = from;
    const worker = async (): Promise<void> => {
      while (next < keys) {
        const first = next;
        next = Math.min(keys, first + batchSize);
        const value = valueOf(first, valueBytes);
        if (batchPut === undefined) await create(keyOf(first), value);
        else
          await batchPut.put(
            Array.from({ length: next - first }, (_, i) => keyOf(first + i)),
            value,
          );
      }
    };
    await Promise.all(Array.from({ length: Math.ceil(PRELOAD_IN_FLIGHT / batchSize) }, worker));
  },

  /** Keeps `inFlight` operations running for `seconds`. The rate counts only those that succeed within that time. */
  async measure({ kind, inFlight, seconds, ...dataset }) {
    const operation = operationOf(kind, dataset);
    const stride = strideOf(dataset.keys);
    const latenciesUs = createHistogram();
    const errors: Record<string, number> = {};
    let sequence = Math.floor(Math.random() * dataset.keys);
    let count = 0;
    const beforeUs = ownCpuUs();
    const deadlineMs = performance.now() + seconds * 1000;
    const worker = async (): Promise<void> => {
      for (let startMs = performance.now(); startMs < deadlineMs; startMs = performance.now()) {
        try {
          sequence += stride;
          await operation(sequence);
          const endMs = performance.now();
          latenciesUs.record(Math.max(1, Math.round((endMs - startMs) * 1000)));
          if (endMs < deadlineMs) count += 1;
        } catch (error) {
          const message = messageOf(error).slice(0, 100);
          errors[message] = (errors[message] ?? 0) + 1;
          // A client that fails immediately must not starve the event loop.
          await setImmediate();
        }
      }
    };
    const workers = Promise.all(Array.from({ length: inFlight }, worker));
    await withTimeout(seconds * 1000 + DRAIN_TIMEOUT_MS, kind, workers);
    return {
      rate: count / seconds,
      count,
      p50Ms: latenciesUs.percentile(50) / 1000,
      p99Ms: latenciesUs.percentile(99) / 1000,
      maxMs: latenciesUs.max / 1000,
      clientCores: (ownCpuUs() - beforeUs) / 1e6 / seconds,
      errors,
    };
  },

  async putSequentially({ puts, keys, valueBytes }) {
    const { put, create = put } = client;
    const latenciesUs = createHistogram();
    const beginMs = performance.now();
    for (let i = 0; i < puts; i++) {
      const number = sequentialPuts++;
      const startMs = performance.now();
      await (number < keys ? create : put)(keyOf(number % keys), valueOf(number, valueBytes));
      latenciesUs.record(Math.max(1, Math.round((performance.now() - startMs) * 1000)));
    }
    return { rate: (puts * 1000) / (performance.now() - beginMs), p99Ms: latenciesUs.percentile(99) / 1000 };
  },

  /**
   * Starts puts at a fixed interval, and kills the leader, whose process is `pid`. Returns the ms from the kill to the
   * first acknowledgment of a put that started after the kill.
   */
  async failover({ pid, ...dataset }) {
    const put = operationOf('put', dataset);
    const acknowledged: { readonly startMs: number; readonly endMs: number }[] = [];
    let sequence = 0;
    const timer = setInterval(() => {
      const startMs = performance.now();
      put(sequence++).then(
        () => acknowledged.push({ startMs, endMs: performance.now() }),
        // Puts are expected to fail during the failover.
        () => undefined,
      );
    }, FAILOVER_PUT_INTERVAL_MS);
    try {
      const polling = { intervalMs: 1 };
      await waitFor('writes before the kill', () => acknowledged.length >= PUTS_BEFORE_KILL, polling);
      const killedMs = performance.now();
      process.kill(pid, 'SIGKILL');
      const findFirst = () => acknowledged.find(({ startMs }) => startMs >= killedMs);
      return (await waitFor('a write after the kill', findFirst, polling)).endMs - killedMs;
    } finally {
      clearInterval(timer);
    }
  },

  async close() {
    await client.close();
  },
};

function operationOf(kind: OperationKind, { keys, valueBytes }: Dataset): Operation {
  const { put, append, job, get, stale } = client;
  const checkValue = (value: Uint8Array | null | undefined): void => {
    if (value?.length !== valueBytes)
      throw new Error(`expected a value of ${valueBytes} bytes, got ${value?.length}`);
  };
  const operations: Record<OperationKind, Operation | undefined> = {
    put: (i) => put(keyOf(i % keys), valueOf(i, valueBytes)),
    append: append && ((i) => append(valueOf(i, valueBytes))),
    job: job && ((i) => job(valueOf(i, valueBytes).toString('latin1'))),
    get: get && ((i) => get(keyOf(i % keys)).then(checkValue)),
    stale: stale && ((i) => stale(keyOf(i % keys)).then(checkValue)),
  };
  const operation = operations[kind];
  if (operation === undefined) throw new Error(`${kind} is not supported`);
  return operation;
}

function keyOf(number: number): string {
  return `key${String(number).padStart(9, '0')}`;
}

function valueOf(sequence: number, bytes: number): Buffer {
  // Multiplying by a prime spreads consecutive values over the pool.
  const offset = ((sequence % VALUE_POOL.length) * 4_099) % (VALUE_POOL.length - bytes);
  return VALUE_POOL.subarray(offset, offset + bytes);
}

/**
 * The step from one operation's key number to the next. It is coprime to `keys`, so every key is visited. It is near
 * `keys` times 0.618 (the golden ratio), so even a short measurement covers the key range evenly.
 */
function strideOf(keys: number): number {
  const gcd = (a: number, b: number): number => (b === 0 ? a : gcd(b, a % b));
  let stride = Math.max(1, Math.floor(keys * 0.618));
  while (gcd(stride, keys) !== 1) stride += 1;
  return stride;
}

process.on('message', ({ id, name, options }: LoadRequest) => {
  const respond = (response: LoadResponse): unknown => process.send?.(response);
  const result: Promise<unknown> = commands[name](options as never);
  result.then(
    (value) => respond({ id, result: value }),
    (error: unknown) => respond({ id, error: messageOf(error) }),
  );
});
process.on('disconnect', () => process.exit());
// An error inside a client library must not end the measurement. The affected operation fails or is slow.
process.on('unhandledRejection', (error) => console.error(`${systemName} client: ${messageOf(error)}`));
