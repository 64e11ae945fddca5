/**
 * A fuzzing client that writes what no real kvd client would: malformed, deeply nested, large and wrongly typed values
 * under reserved keys, and as the data, results and errors of jobs. It has its own queue, in which it also runs jobs,
 * so that the state machine reads those values. The reference model treats an invalid field as absent.
 *
 * The queue's state is stored as JSON under `kvd/queue/odd/` (JOBS.md lists the keys). For example, `worker/W` with the
 * value `{"room":2}` registers worker W with concurrency 2. The reference model is the simulator's own implementation
 * of the store, which provides the expected results.
 */
import { op, QUEUE_RECORD_BYTES_MAX, type TxnOperation } from '@kvd/store-protocol';
import { type Random, times } from '../run/random.js';
import { bytes, FUZZ_QUEUE } from './keys.js';
import { mutateOnce, resultOf, type WorkloadTask } from './requests.js';
import { unconditional } from './transactions.js';
import { moveJob } from './move-job.js';

const PREFIX = `kvd/queue/${FUZZ_QUEUE}/`;
/** The legitimate errors for the fuzzer's writes. KVD_LEVEL_TOO_LOW means that the cluster version is too old. */
const EXPECTED_WRITE_ERRORS = ['KVD_LEVEL_TOO_LOW', 'KVD_LEASE_NOT_FOUND', 'KVD_BAD_REQUEST'] as const;
const EXPECTED_READ_ERRORS = [
  'KVD_LEVEL_TOO_LOW',
  'KVD_TIMEOUT',
  'KVD_UNAVAILABLE',
  'KVD_STATE_DIVERGED',
] as const;
/** Field names of the queue's stored JSON records (JOBS.md). */
const FIELDS = ['room', 'jobs', 'perMs', 'everyMs', 'cron', 'nextMs', 'worker', 'place', 'count', 'keepMs'];
export const JOB_STATES = ['waiting', 'delayed', 'running', 'failed', 'done'] as const;

const nested = (depth: number): string => '['.repeat(depth) + ']'.repeat(depth);
const WRONG_TYPES = ['[]', '{"toString":1}', '-1', '0.5', '1e21', 'true', nested(1_101)];
const MALFORMED = [
  '',
  '{',
  '{"room":1',
  '\xff\0',
  'null',
  '"text"',
  '[[1]]',
  nested(8_000),
  '['.repeat(9_000),
];
export const LARGE = `"${'x'.repeat(QUEUE_RECORD_BYTES_MAX)}"`;

/** Obtains a lease, sends 10 to 25 random writes, and finally lists the queue's jobs. */
export function performFuzzer(task: WorkloadTask): void {
  fuzz(task, { queue: FUZZ_QUEUE, drawOperation, writesMin: 10, writesMax: 25, states: JOB_STATES });
}

/** What a fuzzer writes, and the job states that it lists afterward. */
interface FuzzTarget {
  readonly queue: string;
  readonly drawOperation: (random: Random, lease: number) => TxnOperation;
  readonly writesMin: number;
  readonly writesMax: number;
  readonly states: readonly ((typeof JOB_STATES)[number] | 'suspended')[];
}

export function fuzz({ caller, random, ttlMs = 0, done }: WorkloadTask, target: FuzzTarget): void {
  // This takes a long time, so let the client start its next operation now.
  done();
  mutateOnce(
    caller,
    (origin) => ({ type: 'lease-grant', origin, ttlMs }),
    (_, response) => {
      const lease = resultOf(response, 'lease')?.lease;
      if (lease !== undefined) writeNext(lease, random.integer(target.writesMin, target.writesMax));
    },
  );

  /** Sends one random write. After a pause, goes on with the remaining ones. */
  function writeNext(lease: number, writesLeft: number): void {
    if (caller.isRetired) return;
    if (writesLeft === 0) return listJobs();
    const txn = unconditional(target.drawOperation(random, lease));
    const next = (): void =>
      caller.clock.after(random.between(0, ttlMs / 20), () => writeNext(lease, writesLeft - 1));
    mutateOnce(caller, (origin) => ({ type: 'txn', origin, ...txn }), next, EXPECTED_WRITE_ERRORS);
  }

  /** Lists the jobs in each state. Any response is acceptable, as long as it can be encoded and decoded. */
  function listJobs(): void {
    const read = {
      type: 'jobs',
      timeoutMs: caller.plan.attemptMs,
      consistency: 'stale',
      queue: target.queue,
    } as const;
    // `of` is the job state to list. The other fields ask for the first page.
    for (const of of target.states)
      caller.read({ ...read, of, name: '', after: 0, limit: 0 }, () => undefined, EXPECTED_READ_ERRORS);
  }
}

/** Draws a value that is not a JSON object at all, or an object whose fields have the wrong types. */
export function drawValue(random: Random, fieldNames: readonly string[]): string {
  if (random.chance(0.5)) return random.pick(MALFORMED);
  const fields = random.sample(fieldNames, 4).map((field) => `"${field}":${random.pick(WRONG_TYPES)}`);
  return `{${fields.join()}}`;
}

function drawOperation(random: Random, lease: number): TxnOperation {
  const id = random.pick(times(3, (i) => `job-${i}`));
  const worker = lease.toString(16);
  const smallValue = drawValue(random, FIELDS);
  const value = bytes(random.chance(0.1) ? LARGE : smallValue);
  // The keys are deleted when the lease expires, so that the run becomes idle.
  const put = (key: string, content: string | Uint8Array) => op.put(bytes(key), content, { lease });
  const anyQueueKey = (...keys: readonly string[]): string => PREFIX + random.pick(keys);
  const newState = random.pick(['done', 'failed', 'delayed', 'waiting']);
  const operations: readonly TxnOperation[] = [
    // Register a worker, so that jobs are dispatched. The second record has an unknown, deeply nested field.
    put(`${PREFIX}worker/${worker}`, '{"room":2}'),
    put(`${PREFIX}worker/${worker}`, `{"room":1,"more":${nested(8_000)}}`),
    // Jobs with bad data, or with a bad result or error. It is set afterward, because the builders write valid JSON.
    { ...op.enqueue(FUZZ_QUEUE, null, { id, keepMs: 0 }), data: value },
    { ...op.enqueue(FUZZ_QUEUE, null, { delayMs: 100 }), data: value },
    { ...moveJob(FUZZ_QUEUE, id, newState), value },
    // Bad queue-wide records: the rate limit, its list of recent starts (`begun`), a schedule, a schedule's job data
    // (`scheduled/`), waiting jobs with malformed keys, and a key of no known kind.
    put(
      anyQueueKey('limit', 'begun', 'schedule/s', 'scheduled/t', 'ready/x', 'later/1-2', 'unknown/\xff'),
      value,
    ),
    // Records of a job that does not exist: its id is `none`.
    put(anyQueueKey('running/none', 'failed/none', 'done/none', 'step/none/x'), value),
    // Bad records of a job or worker that may exist.
    put(
      anyQueueKey(`tries/${id}`, `crashes/${id}`, `error/${id}`, `notes/${id}`, `job/${id}`),
      bytes(smallValue),
    ),
    put(anyQueueKey(`worker/${worker}`, `started/${worker}`), bytes(smallValue)),
    // A schedule with a valid interval, whose other fields have the wrong types.
    put(`${PREFIX}schedule/t`, `{"everyMs":700,"nextMs":"soon","attempts":[],"more":${nested(1_101)}}`),
    // Bad keys of features other than queues.
    put(
      `kvd/${random.pick(['lock', 'election', 'semaphore', 'group', 'journal', 'object'])}/odd/\xff`,
      value,
    ),
  ];
  return random.pick(operations);
}
