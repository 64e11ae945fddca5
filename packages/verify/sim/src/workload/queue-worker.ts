/**
 * A simulated queue worker, run by a lease holder: it registers its concurrency, long-polls for the jobs dispatched to
 * it, and completes, fails or abandons them.
 *
 * A claim identifies one dispatch of a job to a worker: it is the revision of that dispatch. In the worker's record,
 * `room` is its concurrency.
 *
 * The worker uses the queue's keys directly (JOBS.md): `worker/W` registers worker W, `started/W` is the highest claim
 * that it has started, `offline/W` marks it as disconnected, `limit` is the queue's rate limit, and `schedule/ID` adds
 * jobs periodically.
 */
import { op, QueueKeys, type StoredJob, type TxnOperation } from '@kvd/store-protocol';
import type { Random } from '../run/random.js';
import type { WorkloadClient } from './caller.js';
import { mutateOnce } from './requests.js';
import { unconditional } from './transactions.js';
import { moveJob } from './move-job.js';

const QUEUE = 'a';
const KEYS = new QueueKeys(QUEUE);
/** The legitimate errors for the worker's writes. KVD_LEVEL_TOO_LOW means that the cluster version is too old. */
const EXPECTED_WRITE_ERRORS = ['KVD_LEVEL_TOO_LOW', 'KVD_LEASE_NOT_FOUND', 'KVD_BAD_REQUEST'] as const;
const EXPECTED_READ_ERRORS = [
  'KVD_LEVEL_TOO_LOW',
  'KVD_TIMEOUT',
  'KVD_UNAVAILABLE',
  'KVD_STATE_DIVERGED',
] as const;

/** Registers a worker that is named after `lease` and ends with it, and polls a few times, `pauseMs` apart. */
export function runWorker(caller: WorkloadClient, lease: number, pauseMs: number, random: Random): void {
  const name = lease.toString(16);
  let pollsLeft = random.integer(2, 8);
  const offlineKey = KEYS.keyOf('offline', name);
  const putRateLimit = op.put(`kvd/queue/${QUEUE}/limit`, `{"jobs":2,"perMs":400}`);
  const putSchedule = op.put(`kvd/queue/${QUEUE}/schedule/s`, '{"everyMs":900}', { lease });
  const concurrency = random.integer(1, 3);
  const registerWorker = op.put(`kvd/queue/${QUEUE}/worker/${name}`, `{"room":${concurrency}}`, { lease });
  // Version 0.4.0 workers and HTTP workers do not report which jobs they have started.
  const reportsStarts = random.chance(0.6);
  const reportStarted = (claim: number): TxnOperation => op.put(KEYS.keyOf('started', name), String(claim));
  const initialReports = reportsStarts ? [reportStarted(0)] : [];
  // Half of the workers also set a rate limit or create a schedule.
  const queueSettings = random.pick([[], [], [putRateLimit], [putSchedule]]);
  send([registerWorker, ...initialReports, ...queueSettings], () => poll(0));

  /** Polls for the jobs dispatched to this worker since `lastClaim`, the highest claim that it has received. */
  function poll(lastClaim: number): void {
    if (pollsLeft-- === 0 || caller.isRetired) return;
    const jobsOfWorker = {
      type: 'jobs',
      timeoutMs: Math.ceil(pauseMs),
      consistency: 'stale',
      limit: 0,
      queue: QUEUE,
      of: 'worker',
      name,
      after: lastClaim,
    } as const;
    caller.read(
      jobsOfWorker,
      (_, response) => onJobs(response?.type === 'jobs' ? response.jobs : [], lastClaim),
      EXPECTED_READ_ERRORS,
    );
  }

  /** Processes the jobs that a poll returned, and schedules the next poll. */
  function onJobs(jobs: readonly StoredJob[], lastClaim: number): void {
    const newJobs = jobs.filter(({ claim }) => claim > lastClaim);
    const highestClaim = Math.max(lastClaim, ...newJobs.map(({ claim }) => claim));
    if (reportsStarts && newJobs.length > 0) send([reportStarted(highestClaim)]);
    // Sometimes mark this worker as disconnected, or as connected again.
    if (random.chance(0.1)) send([random.pick([op.put(offlineKey, ''), op.delete(offlineKey)])]);
    for (const job of newJobs) finishJob(job);
    caller.clock.after(pauseMs, () => poll(highestClaim));
  }

  function finishJob({ id, claim }: StoredJob): void {
    // The job's next state. `forgotten` is not a state: the worker abandons the job without reporting anything.
    const nextState = random.pick(['done', 'done', 'done', 'delayed', 'failed', 'waiting', 'forgotten']);
    // Sometimes store a step: an intermediate result of the job.
    if (random.chance(0.3)) send([op.put(KEYS.step(id, random.integer(1, 2)), '{"name":"s","result":1}')]);
    if (nextState === 'forgotten') return;
    // Some completed jobs return a result. The claim serves as its value.
    const result = nextState === 'done' && random.chance(0.3) ? claim : undefined;
    const delayMs = nextState === 'delayed' || (nextState === 'waiting' && random.chance(0.5)) ? 300 : 0;
    // Sometimes reuse the finished job's id in the same transaction. The data is unique, because the checker
    // (`checkSequenceNumbers`) would mistake two equal job records for one job that was added twice.
    const reenqueue =
      nextState === 'done' && random.chance(0.3)
        ? [op.enqueue(QUEUE, `${id} after ${claim}`, { id, attempts: 2, keepMs: 0 })]
        : [];
    send([moveJob(QUEUE, id, nextState, { claim, value: result, delayMs }), ...reenqueue]);
  }

  /** Sends the operations as one transaction without conditions. */
  function send(operations: readonly TxnOperation[], then: () => void = () => undefined): void {
    mutateOnce(
      caller,
      (origin) => ({ type: 'txn', origin, ...unconditional(...operations) }),
      then,
      EXPECTED_WRITE_ERRORS,
    );
  }
}
