/**
 * The load generator of the `peers` benchmark, which compares kvd with etcd, Redis and other systems. The load comes
 * from a child process (load-process.ts); this file starts that process and sends it commands over IPC. Each system
 * gets a new process, so that V8's optimization of one client library is not affected by another library.
 */
import type { ChildProcess } from 'node:child_process';
import { killAndWait } from '@kvd/processes';
import type { Cluster } from '../harness/cluster.js';
import { withTimeout } from '../harness/wait.js';
import type {
  Dataset,
  LoadCommandName,
  LoadCommands,
  LoadRequest,
  LoadResponse,
  Measurement,
  OperationKind,
  Workload,
} from './load-protocol.js';

/** The keys and values of every measurement that specifies no others. */
export const DEFAULT_DATASET: Dataset = { keys: 10_000, valueBytes: 100 };

const RESPONSE_TIMEOUT_MS = 90_000;
const CLOSE_TIMEOUT_MS = 5_000;
const WARM_UP_IN_FLIGHT = 64;

type ResultOf<Name extends LoadCommandName> = Awaited<ReturnType<LoadCommands[Name]>>;

/** Connects a load generator to the cluster, preloads the default dataset, runs `action`, and stops the generator. */
export function withLoadGenerator<T>(
  cluster: Cluster,
  action: (generator: LoadGenerator) => Promise<T>,
): Promise<T> {
  return withColdLoadGenerator(cluster, async (generator) => {
    await generator.call('preload', DEFAULT_DATASET);
    return action(generator);
  });
}

/** As `withLoadGenerator()`, but nothing is written before `action`. */
export async function withColdLoadGenerator<T>(
  cluster: Cluster,
  action: (generator: LoadGenerator) => Promise<T>,
): Promise<T> {
  const { name } = cluster.system;
  const child = cluster.sandbox.fork(new URL('./load-process.js', import.meta.url), [name]);
  try {
    const generator = new LoadGenerator(child, name);
    generator.supported = await generator.call('connect', { endpoints: cluster.endpoints });
    const result = await action(generator);
    // The process is killed below, whether or not its client closes cleanly.
    await generator.call('close', null, CLOSE_TIMEOUT_MS).catch(() => undefined);
    return result;
  } finally {
    await killAndWait(child);
  }
}

export class LoadGenerator {
  /** The operations that the system supports. */
  supported: readonly OperationKind[] = [];
  private lastId = 0;
  private readonly pending = new Map<number, (response: LoadResponse) => void>();

  constructor(
    private readonly child: ChildProcess,
    private readonly systemName: string,
  ) {
    child.on('message', (response: LoadResponse) => this.pending.get(response.id)?.(response));
    child.once('exit', (code, signal) => {
      for (const [id, settle] of this.pending)
        settle({ id, error: `the load process exited with ${code ?? signal}` });
    });
  }

  /** The supported operations on keys: `put`, `get` (linearizable) and `stale` (a get that any member may serve). */
  get keyValueOperations(): OperationKind[] {
    return this.supported.filter((kind) => kind !== 'append' && kind !== 'job');
  }

  measure(workload: Workload, seconds: number): Promise<Measurement> {
    return this.call('measure', { ...workload, seconds }, seconds * 1000 + RESPONSE_TIMEOUT_MS);
  }

  /** Runs puts and gets for `seconds` in total, so that the JIT compilers of client and server have optimized them. */
  async warmUp(seconds: number): Promise<void> {
    if (seconds === 0) return;
    const kinds = this.keyValueOperations;
    for (const kind of kinds)
      await this.measure({ ...DEFAULT_DATASET, kind, inFlight: WARM_UP_IN_FLIGHT }, seconds / kinds.length);
  }

  /** Runs a command in the child process, and returns its result. Rejects if it fails or times out. */
  async call<Name extends LoadCommandName>(
    name: Name,
    options: Parameters<LoadCommands[Name]>[0],
    timeoutMs = RESPONSE_TIMEOUT_MS,
  ): Promise<ResultOf<Name>> {
    const id = ++this.lastId;
    const responded = new Promise<LoadResponse>((resolve) => {
      this.pending.set(id, resolve);
      this.child.send({ id, name, options } satisfies LoadRequest, (error) => {
        if (error) resolve({ id, error: error.message });
      });
    });
    const response = await withTimeout(timeoutMs, `${name} on ${this.systemName}`, responded);
    this.pending.delete(id);
    if ('error' in response) throw new Error(`${this.systemName}: ${response.error}`);
    return response.result as ResultOf<Name>;
  }
}
