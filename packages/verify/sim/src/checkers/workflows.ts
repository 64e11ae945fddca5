/**
 * The end-to-end check of groups and workflows (WORKFLOWS.md). It does not use the reference model. It sees only what
 * users see: the results that the replicas gave to transactions, the jobs that workers received, and the final keys.
 *
 * It covers the queues of workload/workflows.ts, in which only a successor reuses an id, and the data of every job and
 * signal is unique. A job and its successors count as one.
 */
import {
  queuePrefix,
  signalsPrefix,
  type TxnCommand,
  type CommandResult,
  type TxnOperation,
  type TxnOperationResult,
  waitKey,
  type WaitRecord,
} from '@kvd/store-protocol';
import { rangeOf } from '../reference/txn-model.js';
import { rangeContains } from '../reference/versions.js';
import { CHILD_QUEUE, WORKFLOW_QUEUE } from '../workload/keys.js';
import { safety } from './violation.js';

/** A job as a worker received it. */
export interface Delivery {
  readonly queue: string;
  readonly id: string;
  /** The revision that dispatched it. */
  readonly claim: number;
  /** Identifies the job's data. For a child, it stands for the parent and its wait. */
  readonly dataName: string;
  readonly waits: Readonly<Record<string, WaitRecord>>;
}

interface StoredSignal {
  readonly sentMs?: number;
  readonly data?: unknown;
}

interface ObservedJob {
  readonly queue: string;
  readonly id: string;
  /** The revisions that dispatched it. */
  readonly claims: number[];
  /** The revisions in which it was done, failed or was deleted. */
  readonly ends: number[];
  /** The names of the waits that were added. */
  readonly waits: Set<string>;
  /** The name of each signal that was accepted, by its data as JSON, in the order of sending. */
  readonly signals: Map<string, string>;
  /** The wait that received each signal, by its data as JSON. */
  readonly receivers: Map<string, { readonly name: string; readonly sequence: number }>;
  /** The revision in which each wait was last withdrawn, by its name. */
  readonly withdrawals: Map<string, number>;
}

export class WorkflowChecker {
  private readonly jobs = new Map<string, ObservedJob>();
  /** The jobs of each group of WORKFLOW_QUEUE, in the order in which they were added. */
  private readonly groups = new Map<string, Set<ObservedJob>>();
  private readonly idsByDataName = new Map<string, string>();
  private lastRevision = 0;

  get hasDeliveries(): boolean {
    return this.idsByDataName.size > 0;
  }

  /** Called in log order. */
  onApplied({ success, failure }: TxnCommand, result: Extract<CommandResult, { type: 'txn' }>): void {
    // A retried transaction appears again, with its first result.
    if (result.revision <= this.lastRevision) return;
    this.lastRevision = result.revision;
    for (const [i, operation] of (result.succeeded ? success : failure).entries())
      this.onOperation(operation, result.results[i] as TxnOperationResult, result.revision);
  }

  onDelivered({ queue, id, claim, dataName, waits }: Delivery): void {
    const job = this.jobOf({ queue, id });
    job.claims.push(claim);
    const firstId = this.idsByDataName.get(dataName) ?? id;
    if (firstId !== id)
      throw safety('J6', `the child "${dataName}" was added twice, as ${firstId} and ${id}`);
    this.idsByDataName.set(dataName, id);
    // An earlier attempt may have seen a signal that was given back since.
    for (const [name, wait] of Object.entries(waits))
      if (claim > (job.withdrawals.get(name) ?? 0)) recordReceipt(job, name, wait);
  }

  /** Checks the order within groups. Called when the run has ended. */
  checkGroups(): void {
    for (const [group, members] of this.groups) {
      const jobs = [...members];
      for (const [i, job] of jobs.entries())
        for (const claim of job.claims) {
          const start = `job ${job.id} of group ${group} started in revision ${claim}`;
          const active = jobs.find((other) => other !== job && isActiveAt(other, claim));
          if (active !== undefined) throw safety('J1', `${start}, while job ${active.id} was in progress`);
          const skipped = jobs.slice(0, i).find(({ ends }) => !ends.some((end) => end <= claim));
          if (skipped !== undefined)
            throw safety('J1', `${start}, before the earlier job ${skipped.id} had ended`);
        }
    }
  }

  /**
   * Checks the signals and suspensions of the jobs that still exist. `read` returns the final value of a key, and `keys` are
   * those under which a signal may be stored.
   */
  checkFinalKeys(read: (key: string) => string | null, keys: readonly string[]): void {
    for (const job of this.jobs.values()) {
      const { queue, id } = job;
      const readJson = (key: string): unknown => JSON.parse(read(queuePrefix(queue) + key) ?? 'null');
      if (readJson(`job/${id}`) === null) continue;
      const waits = [...job.waits].flatMap((name) => {
        const wait = readJson(waitKey(id, name)) as WaitRecord | null;
        return wait === null ? [] : { name, wait };
      });
      for (const { name, wait } of waits) recordReceipt(job, name, wait);
      if (readJson(`suspended/${id}`) !== null && waits.every(({ wait }) => wait.outcome !== undefined))
        throw safety('J4', `job ${id} is suspended, but none of its waits is pending`);

      const stored = keys
        .filter((key) => key.startsWith(queuePrefix(queue) + signalsPrefix(id)))
        .map((key) => JSON.parse(read(key) ?? '{}') as StoredSignal);
      for (const data of job.signals.keys()) {
        const count =
          stored.filter((each) => JSON.stringify(each.data) === data).length +
          Number(job.receivers.has(data));
        if (count !== 1)
          throw safety('J3', `the signal ${data} for job ${id} is received or stored ${count} times`);
      }
      checkSignalOrder(job);
      checkSignalTimes(job, [...stored, ...waits.map(({ wait }) => ({ ...wait, data: wait.value }))]);
    }
  }

  private onOperation(operation: TxnOperation, result: TxnOperationResult, revision: number): void {
    if (operation.type === 'delete-range' && result.type === 'deleted' && result.deleted > 0) {
      // Other clients sometimes delete all queues.
      for (const { queue, id, ends } of this.jobs.values())
        if (rangeContains(rangeOf(operation), `${queuePrefix(queue)}job/${id}`)) ends.push(revision);
    }
    const queue = 'wait' in operation ? operation.wait.queue : 'queue' in operation && operation.queue;
    if (queue !== WORKFLOW_QUEUE && queue !== CHILD_QUEUE) return;
    if (operation.type === 'enqueue' && result.type === 'enqueued' && result.added) {
      const { group = null } = operation;
      if (group === null || queue !== WORKFLOW_QUEUE) return;
      this.groups.set(group, (this.groups.get(group) ?? new Set()).add(this.jobOf({ queue, id: result.id })));
    } else if (operation.type === 'move-job' && result.type === 'job-moved' && result.moved) {
      if (operation.to === 'done' || operation.to === 'failed') this.jobOf(operation).ends.push(revision);
    } else if (operation.type === 'cancel-job' && result.type === 'job-canceled' && result.canceled) {
      this.jobOf(operation).ends.push(revision);
    } else if (operation.type === 'signal-job' && result.type === 'job-signaled' && result.signaled) {
      this.jobOf(operation).signals.set(Buffer.from(operation.data).toString(), operation.name);
    } else if (operation.type === 'withdraw-wait' && result.type === 'wait-withdrawn' && result.withdrawn) {
      const { name } = operation.wait;
      const { waits, receivers, withdrawals } = this.jobOf(operation.wait);
      waits.delete(name);
      withdrawals.set(name, revision);
      for (const [data, receiver] of receivers) if (receiver.name === name) receivers.delete(data);
    } else if ('wait' in operation && result.type === 'wait-added' && result.added) {
      const { id, name } = operation.wait;
      const { waits } = this.jobOf(operation.wait);
      if (waits.has(name))
        throw safety('J6', `revision ${revision} added the wait "${name}" of job ${id} again`);
      waits.add(name);
    }
  }

  private jobOf({ queue, id }: { readonly queue: string; readonly id: string }): ObservedJob {
    const key = `${queue}/${id}`;
    const job = this.jobs.get(key) ?? {
      queue,
      id,
      claims: [],
      ends: [],
      waits: new Set(),
      signals: new Map(),
      receivers: new Map(),
      withdrawals: new Map(),
    };
    this.jobs.set(key, job);
    return job;
  }
}

/** True if the job had started by this revision, and had not ended since. A backoff or a suspension is no end. */
function isActiveAt({ claims, ends }: ObservedJob, revision: number): boolean {
  return claims.some((claim) => claim <= revision && !ends.some((end) => claim < end && end <= revision));
}

/** Signals of one name are received in the order of sending. One that is given back may follow a later one. */
function checkSignalOrder({ id, signals, receivers, withdrawals }: ObservedJob): void {
  if (withdrawals.size > 0) return;
  const previousByName = new Map<string, string>();
  const placeOf = (data: string): number => receivers.get(data)?.sequence ?? Number.POSITIVE_INFINITY;
  for (const [data, name] of signals) {
    const previous = previousByName.get(name);
    if (previous !== undefined && placeOf(data) < placeOf(previous))
      throw safety('H1', `job ${id} received the signal ${data} before ${previous}, which was sent earlier`);
    previousByName.set(name, data);
  }
}

/** Workers decide races by the times of signals, so those must not contradict the order of the log. */
function checkSignalTimes({ id, signals }: ObservedJob, stored: readonly StoredSignal[]): void {
  let latestMs = 0;
  for (const data of signals.keys()) {
    const { sentMs = latestMs } = stored.find((each) => JSON.stringify(each.data) === data) ?? {};
    if (sentMs < latestMs)
      throw safety('J11', `the signal ${data} for job ${id} would win against one that was sent earlier`);
    latestMs = sentMs;
  }
}

function recordReceipt(
  { id, signals, receivers }: ObservedJob,
  name: string,
  { outcome, value, sequence = 0 }: WaitRecord,
): void {
  if (outcome !== 'signal') return;
  const data = JSON.stringify(value);
  if (!signals.has(data))
    throw safety('J3', `job ${id} received the signal ${data}, which was never sent to it`);
  const firstName = receivers.get(data)?.name ?? name;
  if (firstName !== name)
    throw safety('J3', `the waits "${firstName}" and "${name}" of job ${id} both received ${data}`);
  receivers.set(data, { name, sequence });
}
