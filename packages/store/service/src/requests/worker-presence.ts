/**
 * Tracks whether the job workers that long-poll this replica are still connected. When a worker's connection closes,
 * this replica writes an `offline` key for it, so that it gets no new jobs while its lease runs out. When the worker
 * reconnects, the key is deleted.
 *
 * Rule: a replica that holds a worker's long poll deletes that key whenever it sees it.
 * Why: the replica that the worker has left may notice the closed connection only after the worker has reconnected.
 * Why safe: the key affects only which worker gets a job. Jobs are taken from a worker only when its lease ends.
 *
 * The replica also writes the worker's start reports, for the jobs that do not wait for one (rule J7). A worker sends its
 * next long poll before it calls their handlers, which confirms that it has received them. Most jobs end before the next
 * sweep, and never need a report.
 */
import {
  encodeCommand,
  errorIn,
  type JobsRequest,
  NO_ORIGIN,
  op,
  QueueKeys,
  type Response,
} from '@kvd/store-protocol';
import type { ReplySink } from '../api.js';
import type { KvStateMachine } from '../ports.js';

type WorkerName = Pick<JobsRequest, 'queue' | 'name'>;

interface TrackedWorker extends WorkerName {
  /** The connection of its latest long poll, or null if that has closed. */
  sink: ReplySink | null;
  /** The worker has received the jobs that were dispatched up to this revision. */
  receivedRevision: number;
  /** True while a write of the worker's `offline` key, or of its start report, is in flight. */
  isInFlight: boolean;
  isReportingStarts: boolean;
}

export class WorkerPresence {
  private readonly workers = new Map<string, TrackedWorker>();

  constructor(
    private readonly state: Pick<KvStateMachine, 'presenceOf' | 'unreportedStartOf'>,
    /** Sends an internal command to the leader. */
    private readonly send: (command: Uint8Array, done: (response: Response) => void) => void,
  ) {}

  /** Called whenever a worker's long poll is served. */
  onPoll({ queue, name, after }: JobsRequest, sink: ReplySink): void {
    const id = `${queue}/${name}`;
    const worker = this.workers.get(id) ?? {
      queue,
      name,
      sink,
      receivedRevision: 0,
      isInFlight: false,
      isReportingStarts: false,
    };
    worker.sink = sink;
    worker.receivedRevision = Math.max(worker.receivedRevision, after);
    this.workers.set(id, worker);
    this.reconcile(id, worker);
  }

  onClosed(sink: ReplySink): void {
    for (const [id, worker] of this.workers) {
      if (worker.sink !== sink) continue;
      worker.sink = null;
      this.reportStarts(worker);
      this.reconcile(id, worker);
    }
  }

  /** Retries failed reports, and drops workers that are gone. Must be called periodically. */
  sweep(): void {
    for (const [id, worker] of this.workers) {
      if (!worker.isReportingStarts) this.reportStarts(worker);
      this.reconcile(id, worker);
    }
  }

  private reportStarts(worker: TrackedWorker): void {
    const claim = this.state.unreportedStartOf(worker.queue, worker.name, worker.receivedRevision);
    if (claim === null) return;
    const report = new QueueKeys(worker.queue).reportStart(worker.name, claim);
    worker.isReportingStarts = true;
    this.send(encodeCommand({ type: 'txn', origin: NO_ORIGIN, ...report }), () => {
      worker.isReportingStarts = false;
    });
  }

  /** Makes the worker's `offline` key agree with its connection, and stops tracking a worker that is gone. */
  private reconcile(id: string, worker: TrackedWorker): void {
    if (worker.isInFlight) return;
    const presence = this.state.presenceOf(worker.queue, worker.name);
    const isConnected = worker.sink !== null;
    // `absent`: the worker takes no jobs in any case, or the cluster is too old to mark workers as offline.
    if (presence === 'absent' || (presence === 'offline' && !isConnected)) {
      // A worker that is shutting down takes no more jobs, but may just have started some.
      this.reportStarts(worker);
      this.workers.delete(id);
    } else if ((presence === 'online') !== isConnected) this.report(id, worker, isConnected);
  }

  private report(id: string, worker: TrackedWorker, isConnected: boolean): void {
    const keys = new QueueKeys(worker.queue);
    const offline = keys.keyOf('offline', worker.name);
    const command = encodeCommand({
      type: 'txn',
      // No client session: the command is not deduplicated.
      origin: NO_ORIGIN,
      compares: [{ key: Buffer.from(keys.keyOf('worker', worker.name)), target: 'exists', exists: true }],
      success: [isConnected ? op.delete(offline) : op.put(offline, '')],
      failure: [],
    });
    worker.isInFlight = true;
    this.send(command, (response) => {
      worker.isInFlight = false;
      // A closed connection is reported only once. After that, only the replica that the worker is connected to knows
      // its presence.
      if (!isConnected && worker.sink === null && errorIn(response) === null) this.workers.delete(id);
    });
  }
}
