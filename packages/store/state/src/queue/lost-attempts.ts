/**
 * The part of the job dispatcher that ends the attempts which their workers will not end: those of a worker whose lease has
 * ended (BullMQ calls them stalled jobs), and those that have timed out. See JOBS.md, "Worker crashes".
 */
import { VALUE_BYTES_MAX, WORKER_CONCURRENCY_MAX } from '@kvd/store-protocol';
import { compareText } from '../kv/compare-text.js';
import { afterCrash, UNCONFIRMED_LOSS } from './crashes.js';
import type { GroupAdmitter } from './group-admitter.js';
import { type RunningJob, stateKeyOf } from './indexed-job.js';
import { changesOfMove, type Move } from './job-changes.js';
import { parseJobOptions, type StoredOptions } from './job-record.js';
import { attemptsOfV7 } from './earlier-versions/attempts-v7.js';
import { type JobEvent, transitionOf } from './life-cycle.js';
import type { QueueIndex } from './queue-index.js';
import { keyIn } from './queue-keys.js';
import type { QueueTable } from './queue-table.js';
import { parseWorker } from './records.js';
import type { RevisionDraft } from './revision-draft.js';
import { hasStarted, type Worker } from './worker-pool.js';

/** What this part needs from the dispatcher. */
export interface AttemptHost {
  addToWaiting(draft: RevisionDraft, queue: QueueIndex, job: RunningJob): void;
  tryConsumeMove(): boolean;
  spendMoves(count: number): void;
  spendMovesForReading(record: Uint8Array | null): void;
}

export class LostAttempts {
  constructor(
    private readonly queues: QueueTable,
    private readonly admitter: GroupAdmitter,
    private readonly host: AttemptHost,
  ) {}

  requeueJobsOfLostWorkers(draft: RevisionDraft, queue: QueueIndex, wallMs: number): void {
    for (;;) {
      const name = queue.workers.lost.first;
      if (name === undefined) return;
      const worker = queue.workers.get(name) as Worker;
      const jobs = [...worker.jobs.values()].sort((a, b) => compareText(a.id, b.id));
      if (queue.rules.recordsCrashes) {
        if (!this.host.tryConsumeMove()) return;
        this.removeLostWorker(draft, queue, worker, jobs.slice(0, WORKER_CONCURRENCY_MAX), wallMs);
      } else {
        // As in release 0.4.0: every job loses an attempt, and no crash is recorded.
        for (const job of jobs) {
          if (!this.host.tryConsumeMove()) return;
          this.requeue(draft, queue, job, { countsAsAttempt: true, wallMs });
        }
      }
    }
  }

  /**
   * Requeues these jobs of a lost worker, and deletes the worker's remaining keys once it has no jobs left. A job loses
   * an attempt only if its handler had started. All the jobs move in this revision, even beyond its budget, because
   * whether a job ran alone (crashes.ts) can be determined only while the others are still assigned.
   */
  private removeLostWorker(
    draft: RevisionDraft,
    queue: QueueIndex,
    worker: Worker,
    jobs: readonly RunningJob[],
    wallMs: number,
  ): void {
    const { name, startedThrough, isOffline } = worker;
    const { defersStartReports } = queue.rules;
    // The worker's key is gone, so its settings are known only if this revision has deleted it. Otherwise it is safe to
    // assume that its jobs may have started.
    const record = defersStartReports ? draft.valueBefore(keyIn(queue, `worker/${name}`)) : null;
    const { isCurrent, sharesProcess } =
      record === null ? { isCurrent: defersStartReports, sharesProcess: false } : parseWorker(record);
    const started = new Set(jobs.filter((job) => hasStarted(worker, job)));
    // Rule J7: these jobs need not wait for a start report, so their handlers may have started all the same.
    const needsReport = ({ id }: RunningJob): boolean =>
      queue.needsStartReport(id, optionsOf(draft, queue, id).attempts);
    const unconfirmed = new Set(
      isCurrent ? jobs.filter((job) => !started.has(job) && !needsReport(job)) : [],
    );
    const ranSeveral = started.size + unconfirmed.size > 1;
    for (const job of jobs) {
      // The jobs that may have been running in the process share the blame for its loss.
      const isShared = ranSeveral || (sharesProcess && !queue.isIsolated(job.id));
      if (started.has(job)) this.recordCrash(draft, queue, job, { isShared });
      else if (unconfirmed.has(job))
        draft.put(keyIn(queue, `crashes/${job.id}`), JSON.stringify(UNCONFIRMED_LOSS));
      this.requeue(draft, queue, job, { countsAsAttempt: started.has(job), wallMs });
    }
    this.host.spendMoves(jobs.length);
    if (worker.jobs.size > 0) return;
    if (isOffline) draft.delete(keyIn(queue, `offline/${name}`));
    if (startedThrough !== null) draft.delete(keyIn(queue, `started/${name}`));
  }

  /** Records that the job's worker was lost during an attempt. `isShared`: other jobs may have caused that. */
  recordCrash(
    draft: RevisionDraft,
    queue: QueueIndex,
    { id }: RunningJob,
    { isShared }: { readonly isShared: boolean },
  ): void {
    const { tries, crashes } = queue.extras.get(id);
    const attempts = queue.rules.parsesAttempts
      ? optionsOf(draft, queue, id).attempts
      : attemptsOfV7(draft, keyIn(queue, `job/${id}`));
    const crashRecord = afterCrash(crashes, { attempt: (tries ?? 0) + 1, attempts, isShared });
    draft.put(keyIn(queue, `crashes/${id}`), JSON.stringify(crashRecord));
  }

  /** Moves a running job back to the waiting list, or fails it if the lost attempt was its last. */
  requeue(
    draft: RevisionDraft,
    queue: QueueIndex,
    job: RunningJob,
    { countsAsAttempt, wallMs }: { readonly countsAsAttempt: boolean; readonly wallMs: number },
  ): void {
    const tries = queue.extras.get(job.id).tries ?? 0;
    draft.delete(keyIn(queue, stateKeyOf(job)));
    if (countsAsAttempt) draft.put(keyIn(queue, `tries/${job.id}`), String(tries + 1));
    const move = queue.rules.decidesFinalFailure
      ? decide(draft, queue, job, { type: 'lose-worker' }, wallMs)
      : null;
    if (move?.to === 'failed') this.write(draft, queue, job, move, wallMs);
    else this.host.addToWaiting(draft, queue, job);
  }

  /** Fails the attempts whose deadline has passed, and notifies their workers, which abort the handlers. */
  timeOut(draft: RevisionDraft, queue: QueueIndex, wallMs: number): void {
    const jobs: RunningJob[] = [];
    for (const job of queue.timedOutAttempts(wallMs)) {
      if (!this.host.tryConsumeMove()) break;
      this.host.spendMovesForReading(draft.valueOf(keyIn(queue, `job/${job.id}`), VALUE_BYTES_MAX));
      jobs.push(job);
    }
    for (const job of jobs) {
      // Of the workers with timed attempts, only those of the HTTP API report no starts, and they have no `onFailed`.
      const hasCallback = queue.workers.get(job.worker)?.startedThrough !== null;
      const move = decide(draft, queue, job, { type: 'time-out', hasCallback }, wallMs);
      // Under `later/`, the job cannot take the position of a waiting job, even if it has no backoff.
      this.write(
        draft,
        queue,
        job,
        move.to === 'delayed' ? { ...move, delayMs: Math.max(1, move.delayMs) } : move,
        wallMs,
      );
      draft.touch(keyIn(queue, `worker/${job.worker}`));
    }
  }

  private write(draft: RevisionDraft, queue: QueueIndex, job: RunningJob, move: Move, wallMs: number): void {
    const tries = queue.extras.get(job.id).tries ?? 0;
    const moved = {
      job,
      position: job.position,
      tries,
      wallMs,
      rules: queue.rules,
      member: undefined,
      isLinked: false,
      hasParent: queue.waits.linkOf(job.id) !== undefined,
      suspicion: null,
      mayHaveLostStep: false,
    };
    for (const [key, value] of changesOfMove(move, moved)) {
      if (value === null) draft.delete(keyIn(queue, key));
      else draft.put(keyIn(queue, key), value);
    }
    if (move.to === 'failed') this.admitter.revokeIfEnded(draft, keyIn(queue, `failed/${job.id}`));
    this.queues.outcomes.record(queue.name, move.to, draft.revision);
  }
}

function optionsOf(draft: RevisionDraft, queue: QueueIndex, id: string): StoredOptions {
  return parseJobOptions(draft.valueOf(keyIn(queue, `job/${id}`), VALUE_BYTES_MAX));
}

/** Both events always move a running job. */
function decide(
  draft: RevisionDraft,
  queue: QueueIndex,
  job: RunningJob,
  event: JobEvent,
  wallMs: number,
): Move {
  return transitionOf(event, {
    job,
    wallMs,
    attempt: queue.extras.countedAttempt(job.id),
    options: () => optionsOf(draft, queue, job.id),
    rules: queue.rules,
    finalRequest: () => queue.finalRequestOf(job.id),
    maySuspend: () => false,
  }) as Move;
}
