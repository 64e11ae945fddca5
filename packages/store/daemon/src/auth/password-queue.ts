/**
 * A fair queue of passwords waiting for the hashing thread. Hashing is deliberately slow, and anyone can try to log in.
 * A client's *network* is its IPv4 address, or the /64 prefix of its IPv6 address. The thread takes one password at a
 * time, round-robin across networks and, within a network, across connections. When the queue overflows, it sheds
 * requests first from networks that recently sent a wrong password, then from the network and connection with the most
 * requests. So a brute-force attacker mainly delays its own network.
 */
import { Worker } from 'node:worker_threads';
import { KvdError } from '@kvd/store-protocol';
import { setBounded } from './bounded-map.js';
import type { PasswordTask } from './password-thread.js';

/** The client that sent a password: its address and its connection. */
export interface PasswordClient {
  readonly address: string;
  readonly connection: object;
  /** Registers a callback for when the result is no longer wanted. */
  readonly onDisconnect: (callback: () => void) => void;
}

interface PasswordJob {
  readonly task: PasswordTask;
  readonly resolve: (result: string | boolean) => void;
  readonly reject: (error: Error) => void;
  isWanted: boolean;
}

/** The waiting jobs of one network, by connection, in round-robin order. */
type NetworkQueue = Map<object, PasswordJob[]>;
type Thread = Pick<Worker, 'on' | 'postMessage' | 'terminate' | 'unref'>;

/** The queue limit. The last request in a full queue waits about six seconds. */
const QUEUE_LENGTH_MAX = 32;
/** How long a network is "suspect", and shed first, after it has sent a wrong password. */
const SUSPECT_MS = 10 * 60_000;
/** The compiled file, even when this module runs from source. */
const THREAD_URL = new URL('../../dist/auth/password-thread.js', import.meta.url);

export class PasswordQueue {
  readonly #createThread: () => Thread;
  #thread: Thread | null = null;
  #runningJob: PasswordJob | null = null;
  #waitingCount = 0;
  /** The networks, in round-robin order. */
  readonly #queueByNetwork = new Map<string, NetworkQueue>();
  /** When each network last sent a wrong password. Networks that may be guessing passwords are shed first. */
  readonly #lastFailureMs = new Map<string, number>();

  constructor(createThread: () => Thread = () => new Worker(THREAD_URL)) {
    this.#createThread = createThread;
  }

  /** @throws KvdError KVD_OVERLOADED */
  async hash(password: string, client: PasswordClient): Promise<string> {
    return String(await this.#enqueue({ type: 'hash', password }, client));
  }

  /**
   * Whether the password matches the hash. `hash` is null if there is no stored hash.
   * @throws KvdError KVD_OVERLOADED
   */
  async check(password: string, hash: string | null, client: PasswordClient): Promise<boolean> {
    const isCorrect = (await this.#enqueue({ type: 'check', password, hash }, client)) === true;
    const network = networkOf(client.address);
    if (isCorrect) this.#lastFailureMs.delete(network);
    else setBounded(this.#lastFailureMs, network, performance.now());
    return isCorrect;
  }

  async close(): Promise<void> {
    const thread = this.#thread;
    this.#thread = null;
    await thread?.terminate();
  }

  #enqueue(
    task: PasswordTask,
    { address, connection, onDisconnect }: PasswordClient,
  ): Promise<string | boolean> {
    return new Promise((resolve, reject) => {
      const job: PasswordJob = { task, resolve, reject, isWanted: true };
      onDisconnect(() => {
        job.isWanted = false;
      });
      const network = networkOf(address);
      const queue: NetworkQueue = this.#queueByNetwork.get(network) ?? new Map();
      this.#queueByNetwork.set(network, queue);
      queue.set(connection, [...(queue.get(connection) ?? []), job]);
      this.#waitingCount += 1;
      if (this.#waitingCount > QUEUE_LENGTH_MAX) this.#shedLoad();
      this.#dispatchNext();
    });
  }

  #shedLoad(): void {
    const isSuspect = (network: string): boolean =>
      performance.now() - (this.#lastFailureMs.get(network) ?? Number.NEGATIVE_INFINITY) < SUSPECT_MS;
    // The penalty of a full queue length makes a suspect network rank above the others.
    const shedScoreOf = (queue: NetworkQueue, network: string): number =>
      jobCountOf(queue) + (isSuspect(network) ? QUEUE_LENGTH_MAX : 0);
    const [network, queue] = maxEntryBy(this.#queueByNetwork, shedScoreOf);
    const [connection] = maxEntryBy(queue, ({ length }) => length);
    const job = this.#dequeue(network, queue, connection, 'last');
    job?.reject(new KvdError('KVD_OVERLOADED', 'too many password checks are pending; try again'));
  }

  #dispatchNext(): void {
    if (this.#runningJob !== null) return;
    const [nextInTurn] = this.#queueByNetwork;
    if (nextInTurn === undefined) return;
    const [network, queue] = nextInTurn;
    const [connection] = [...queue.keys()];
    const job = connection && this.#dequeue(network, queue, connection, 'first');
    if (!job) return;
    if (!job.isWanted) {
      job.reject(
        new KvdError('KVD_TIMEOUT', 'the password check was canceled because the client disconnected'),
      );
      this.#dispatchNext();
      return;
    }
    this.#runningJob = job;
    this.#thread ??= this.#startThread();
    this.#thread.postMessage(job.task);
  }

  /** Removes a job. Taking the first one also moves its connection and network to the back of the round-robin order. */
  #dequeue(
    network: string,
    queue: NetworkQueue,
    connection: object,
    which: 'first' | 'last',
  ): PasswordJob | undefined {
    const jobs = queue.get(connection) ?? [];
    const job = which === 'first' ? jobs.shift() : jobs.pop();
    this.#waitingCount -= 1;
    // A Map iterates in insertion order, so deleting and setting a key moves it to the back.
    if (which === 'first' || jobs.length === 0) {
      queue.delete(connection);
      if (jobs.length > 0) queue.set(connection, jobs);
    }
    if (which === 'first' || queue.size === 0) {
      this.#queueByNetwork.delete(network);
      if (queue.size > 0) this.#queueByNetwork.set(network, queue);
    }
    return job;
  }

  #startThread(): Thread {
    const thread = this.#createThread();
    thread.unref();
    thread.on('message', (result: string | boolean) => this.#finishRunning((job) => job.resolve(result)));
    thread.on('error', (error: Error) => {
      this.#thread = null;
      this.#finishRunning((job) => job.reject(error));
    });
    return thread;
  }

  #finishRunning(settle: (job: PasswordJob) => void): void {
    const job = this.#runningJob;
    this.#runningJob = null;
    if (job !== null) settle(job);
    this.#dispatchNext();
  }
}

function jobCountOf(queue: NetworkQueue): number {
  return [...queue.values()].reduce((sum, { length }) => sum + length, 0);
}

/** The entry with the highest score. Ties go to the latest, because the others have waited longer. */
function maxEntryBy<Key, Value>(
  entries: ReadonlyMap<Key, Value>,
  scoreOf: (value: Value, key: Key) => number,
): readonly [Key, Value] {
  return [...entries].reduce((best, each) =>
    scoreOf(each[1], each[0]) >= scoreOf(best[1], best[0]) ? each : best,
  );
}

/** The owner of an IPv6 address usually controls its whole /64 network, so all addresses in it count as one client. */
export function networkOf(address: string): string {
  const groups = address.split(':');
  // An IPv4 address, possibly mapped into IPv6, is its own network.
  if (groups.length < 3 || address.includes('.')) return address;
  // Expand `::` to the zero groups that it stands for, and keep the first four 16-bit groups.
  const [head = '', tail = ''] = address.split('::');
  const leadingGroups = head === '' ? [] : head.split(':');
  const trailingGroups = tail === '' ? [] : tail.split(':');
  const omittedGroupCount = address.includes('::')
    ? Math.max(0, 8 - leadingGroups.length - trailingGroups.length)
    : 0;
  return [...leadingGroups, ...Array.from({ length: omittedGroupCount }, () => '0'), ...trailingGroups]
    .slice(0, 4)
    .join(':');
}
