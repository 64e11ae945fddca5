/** What the cases run against: a kvd process, the store's state machine, and the parsers of `kvctl load`. */
import { existsSync, readFileSync } from 'node:fs';
import { connect, type Job, type KvdClient, op } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import { CLUSTER_VERSION, type Command, KvdError, type TxnOperation } from '@kvd/store-protocol';
import type { Test } from 'tap';
import { startQueues, txn } from '../../../packages/store/state/test/queue/workflow-fixture.js';
import { readEntries } from '../../../packages/tools/kvctl/src/load/read.js';
import { startCluster, type TestCluster } from '../../support/cluster.js';
import { times } from './cases.js';

const TIMEOUT_MS = 300_000;
/** The bytes of values that one transaction of seed() has at most. */
const SEED_BYTES = 1_000_000;

export const keyAt = (prefix: string, index: number): string => `${prefix}/${String(index).padStart(6, '0')}`;

export class Replica {
  readonly #seeded = new Set<string>();
  #queues = 0;

  private constructor(
    readonly cluster: TestCluster,
    readonly kv: KvdClient,
    private readonly etcdPort: number,
  ) {}

  static async start(t: Test): Promise<Replica> {
    const [etcdPort = 0] = await freePorts(1);
    const cluster = await startCluster({ replicas: 1, flags: ['--etcd', `127.0.0.1:${etcdPort}`] });
    const kv = await connect({ endpoints: cluster.endpoints, timeoutMs: TIMEOUT_MS });
    t.teardown(async () => {
      await Promise.allSettled([kv.close({ timeoutMs: 1_000 })]);
      await cluster.close();
    });
    return new Replica(cluster, kv, etcdPort);
  }

  /** The most memory that the process has had, or 0 where the system does not tell. */
  get peakBytes(): number {
    const file = `/proc/${this.cluster.pid(1)}/status`;
    return existsSync(file) ? 1024 * Number(/VmHWM:\s+(\d+)/.exec(readFileSync(file, 'utf8'))?.[1]) : 0;
  }

  /** Stores the keys 0 to `count - 1` of keyAt(), unless this prefix has been seeded before. */
  async seed(prefix: string, count: number, value = ''): Promise<void> {
    if (this.#seeded.has(prefix)) return;
    this.#seeded.add(prefix);
    const batch = Math.min(1_000, Math.ceil(SEED_BYTES / Math.max(1, value.length)));
    for (let first = 0; first < count; first += batch)
      await this.commit(
        times(Math.min(batch, count - first), (i) => op.put(keyAt(prefix, first + i), value)),
      );
  }

  commit(success: readonly TxnOperation[]): Promise<unknown> {
    return this.kv.transact({ compares: [], success, failure: [] });
  }

  /** @throws Error with the status and the body, unless the request succeeds */
  http(target: string, init: RequestInit = {}): Promise<Response> {
    const headers = new Headers(init.headers);
    headers.set('Kvd-Timeout-Ms', `${TIMEOUT_MS}`);
    return succeeding(`http://${this.cluster.address(1)}${target}`, { ...init, headers });
  }

  /** Reads and discards the response. @throws Error as http() does */
  async etcd(call: string, request: object): Promise<void> {
    const response = await succeeding(`http://127.0.0.1:${this.etcdPort}/v3/kv/${call}`, {
      method: 'POST',
      body: JSON.stringify(request),
    });
    await response.body?.pipeTo(new WritableStream());
  }

  newQueue() {
    this.#queues += 1;
    return this.kv.queue(`queue-${this.#queues}`);
  }

  /** Calls `task` in the handler of a new job, and passes its outcome on. */
  async inJob(task: (job: Job) => Promise<unknown>): Promise<void> {
    const queue = this.newQueue();
    await queue.add(null, { attempts: 1 });
    let worker: { close(): Promise<unknown> } | undefined;
    try {
      await new Promise((resolve, reject) => {
        worker = queue.workflow((job) => task(job).then(resolve, reject));
      });
    } finally {
      await worker?.close();
    }
  }
}

async function succeeding(url: string, init: RequestInit): Promise<Response> {
  const response = await fetch(url, init);
  if (!response.ok) throw new Error(`${response.status} ${await response.text()}`);
  return response;
}

/** A state machine in memory, with a worker for the queue `q`, and its running job `p`. */
export async function startState() {
  const { cluster } = await startQueues(10, CLUSTER_VERSION);
  /** @throws KvdError if the last command fails */
  const apply = async (...commands: readonly Command[]): Promise<void> => {
    const result = await cluster.as('root', ...commands);
    if (result.type === 'error') throw new KvdError(result.code, result.message);
  };
  const commit = (...operations: readonly TxnOperation[]): Promise<void> => apply(txn(...operations));
  await commit(op.enqueue('q', null, { id: 'p' }));
  return { cluster, apply, commit };
}

/** @throws Error with the first problem that `kvctl load` finds in such a file */
export async function parseFile(file: string, content: string): Promise<void> {
  async function* chunks(): AsyncGenerator<Buffer> {
    const bytes = Buffer.from(content);
    for (let offset = 0; offset < bytes.length; offset += 65_536)
      yield bytes.subarray(offset, offset + 65_536);
  }
  for await (const item of readEntries(chunks(), { file }))
    if ('problem' in item) throw new Error(item.problem);
}
