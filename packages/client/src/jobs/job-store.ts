/**
 * Reads and writes the state of a job that persists between attempts: its progress and the results of its steps
 * (docs/internals/JOBS.md, "Keys"). A step is a part of the handler, `job.step(name, task)`, whose result is stored so
 * that a later attempt can skip it. Values are held as JSON text, so a handler cannot mutate them.
 *
 * The progress is stored in the job's "notes", the key `notes/ID`. From capability `strict-queues` on,
 * each step has its own key, `step/ID/NNNNN`. In older clusters the steps are stored "inline" in the notes:
 * `{"progress":…,"steps":{"NAME":…}}`. A job that lived through an upgrade can have steps in both places.
 */
import {
  type AttemptReference,
  ifNonNegativeInteger,
  JOB_STEPS_MAX,
  joinJsonMembers,
  jsonMembers,
  KvdError,
  parseRecordJson,
  type QueueKeys,
  recordStepOperation,
  supports,
  type TxnOperation,
  VALUE_BYTES_MAX,
} from '@kvd/protocol';
import { op } from '../txn.js';
import { parseJsonFields } from './job-view.js';
import type { QueueClient } from './operations.js';
import { retryTransient, LINEARIZABLE } from './retry.js';

/** The job's stored progress and steps, as a replica delivers them with the job. */
interface StoredJobState {
  readonly progress: string | undefined;
  /** The steps in `notes/ID`, and those with keys of their own unless `stepsOmitted` is set. */
  readonly steps: StepResults;
  /** How many steps have keys of their own. */
  readonly storedSteps: number;
  /** True if the replica left out the steps that have their own keys, so that the worker has to read them. */
  readonly stepsOmitted: boolean;
  /** The job's waits as a JSON object, or null if the replica left them out. */
  readonly waits: string | null;
}

export interface JobStoreContext {
  readonly kv: QueueClient;
  readonly keys: QueueKeys;
  readonly clusterVersion: number;
  /** The worker's registration with the queue. Its signal aborts all retries. */
  readonly session: { readonly signal: AbortSignal };
}

/** Names of steps with their results as JSON. */
type StepResults = ReadonlyMap<string, string>;

const NO_STORED_STATE: StoredJobState = {
  progress: undefined,
  steps: new Map(),
  storedSteps: 0,
  stepsOmitted: false,
  waits: '',
};

export class JobStore {
  /** The number of writes that have not completed. */
  pendingWrites = 0;
  /** The most recently queued write. */
  private lastWrite: Promise<unknown> = Promise.resolve();
  private readonly deliveredState: StoredJobState;
  /** The number of steps that have keys of their own. */
  private stepKeyCount: number;
  /** Caches the result of loadSteps(). */
  private earlierSteps: Promise<StepResults> | undefined;
  /** The steps in `notes/ID`. Undefined: not read yet. */
  private inlineSteps: StepResults | undefined;
  private storedProgress: string | undefined;
  /** The progress that is waiting to be written. A later report replaces it. */
  private nextProgress: { json: string; readonly written: Promise<void> } | undefined;

  /**
   * `notes` is the JSON of a `StoredJobState`, as delivered with the job. `commit` applies operations if the
   * worker still holds the job, and throws otherwise.
   */
  constructor(
    private readonly context: JobStoreContext,
    private readonly attempt: AttemptReference,
    notes: Uint8Array,
    private readonly commit: (operations: readonly TxnOperation[]) => Promise<unknown>,
  ) {
    this.deliveredState = parseNotes(notes);
    this.stepKeyCount = this.deliveredState.storedSteps;
    this.storedProgress = this.deliveredState.progress;
  }

  /** Whether the job has reached the maximum number of steps. */
  get isFull(): boolean {
    return this.stepKeyCount >= JOB_STEPS_MAX;
  }

  /** The waits that were delivered with the job, as JSON by name, or null if they have to be read (wait-store.ts). */
  get deliveredWaits(): ReadonlyMap<string, string> | null {
    const { waits } = this.deliveredState;
    return waits === null ? null : jsonMembers(waits);
  }

  /** The steps that earlier attempts have stored. */
  loadSteps(): Promise<StepResults> {
    this.earlierSteps ??= this.deliveredState.stepsOmitted
      ? retryTransient(() => this.scanSteps(), this.context.session.signal)
      : Promise.resolve(this.deliveredState.steps);
    return this.earlierSteps;
  }

  /** The steps in `notes/ID`. */
  async loadInlineSteps(): Promise<StepResults> {
    const inlineSteps =
      this.inlineSteps ?? (await retryTransient(() => this.readInlineSteps(), this.context.session.signal));
    // A write may have completed in the meantime.
    this.inlineSteps ??= inlineSteps;
    return this.inlineSteps;
  }

  /**
   * Stores all of these steps or none.
   * @throws KvdError KVD_TOO_LARGE: they can never be stored
   */
  saveSteps(steps: StepResults): Promise<void> {
    return this.serializeWrite(async () => {
      // A job that has step keys proves that the cluster supports them.
      if (!supports(this.context.clusterVersion, 'strict-queues') && this.stepKeyCount === 0)
        return this.writeNotes(this.storedProgress, steps);
      await this.writeStepKeys(steps, this.commit);
    });
  }

  /** Passes the operations that store the steps to `commit`. Call it only inside serializeWrite(). */
  async writeStepKeys(
    steps: StepResults,
    commit: (puts: readonly TxnOperation[]) => Promise<unknown>,
  ): Promise<void> {
    if (this.stepKeyCount + steps.size > JOB_STEPS_MAX) throw tooManySteps();
    const puts = [...steps].map(([name, result], i) => {
      const value = checkSize('it takes', `{"name":${JSON.stringify(name)},"result":${result}}`);
      // The list of a step's errors grows, so a step may replace an earlier one.
      if (supports(this.context.clusterVersion, 'job-life-cycle'))
        return recordStepOperation(this.attempt, name, result, true);
      // In older clusters, the worker numbers the steps itself.
      return op.put(this.context.keys.step(this.attempt.id, this.stepKeyCount + i + 1), value);
    });
    try {
      await commit(puts);
    } catch (error) {
      // The keys may exist, so no other step may overwrite them.
      if (error instanceof KvdError && error.outcome === 'unknown') this.stepKeyCount += puts.length;
      throw error;
    }
    this.stepKeyCount += puts.length;
  }

  /** Resolves when this progress or a later one is stored. */
  saveProgress(json: string): Promise<void> {
    checkSize('the progress takes', json);
    if (this.nextProgress !== undefined) {
      this.nextProgress.json = json;
      return this.nextProgress.written;
    }
    const next = {
      json,
      written: this.serializeWrite((): Promise<void> => {
        this.nextProgress = undefined;
        return this.writeNotes(next.json, new Map());
      }),
    };
    this.nextProgress = next;
    return next.written;
  }

  /** Resolves when all writes started so far have settled. */
  async flush(): Promise<void> {
    await this.lastWrite.catch(() => undefined);
  }

  /** Writes are serialized, because each depends on what the previous one stored. */
  serializeWrite(write: () => Promise<void>): Promise<void> {
    this.pendingWrites += 1;
    const written = this.lastWrite.then(write, write).finally(() => {
      this.pendingWrites -= 1;
    });
    written.catch(() => undefined);
    this.lastWrite = written;
    return written;
  }

  /** True if no write has been queued after this result of serializeWrite(). */
  isLastWrite(written: Promise<void>): boolean {
    return this.lastWrite === written;
  }

  /** Rewrites `notes/ID` with this progress, the existing inline steps, and `newSteps`. */
  private async writeNotes(progress: string | undefined, newSteps: StepResults): Promise<void> {
    const { keys } = this.context;
    const steps = new Map([...(await this.loadInlineSteps()), ...newSteps]);
    const fields = { progress, steps: steps.size === 0 ? undefined : joinJsonMembers(steps) };
    const json = joinJsonMembers(Object.entries(fields));
    const value = checkSize('the progress and the steps stored with it take', json);
    await this.commit([op.put(keys.keyOf('notes', this.attempt.id), value)]);
    this.inlineSteps = steps;
    this.storedProgress = progress;
  }

  private async readInlineSteps(): Promise<StepResults> {
    // Without step keys, the replica has delivered `notes/ID` as it is.
    if (this.deliveredState.storedSteps === 0) return this.deliveredState.steps;
    const { kv, keys } = this.context;
    const entry = await kv.get(keys.keyOf('notes', this.attempt.id), LINEARIZABLE);
    return entry === undefined ? new Map() : parseNotes(entry.value).steps;
  }

  private async scanSteps(): Promise<StepResults> {
    const { kv, keys } = this.context;
    const steps = new Map(await this.readInlineSteps());
    for await (const entry of kv.scan({ ...LINEARIZABLE, prefix: keys.steps(this.attempt.id) })) {
      const step = parseJsonFields(entry);
      const name = parseRecordJson(step.get('name') ?? '');
      if (typeof name === 'string') steps.set(name, step.get('result') ?? 'null');
    }
    return steps;
  }
}

export function tooManySteps(): KvdError {
  return new KvdError('KVD_TOO_LARGE', `a job can have at most ${JOB_STEPS_MAX} steps`);
}

/**
 * Never throws. The progress and the step results stay JSON text: serializing them again would round long numbers, and
 * fail on deep ones.
 */
function parseNotes(value: Uint8Array): StoredJobState {
  if (value.length === 0) return NO_STORED_STATE;
  const members = jsonMembers(Buffer.from(value).toString());
  return {
    progress: members.get('progress'),
    steps: jsonMembers(members.get('steps') ?? ''),
    storedSteps: Number(ifNonNegativeInteger(members.get('storedSteps')) ?? 0),
    stepsOmitted: members.get('stepsOmitted') === 'true',
    waits: members.get('waitsOmitted') === 'true' ? null : (members.get('waits') ?? ''),
  };
}

/** Returns `value` if it fits into one key. `subject` begins the error message, as in "the progress takes". */
function checkSize(subject: string, value: string): string {
  const bytes = Buffer.byteLength(value);
  if (bytes <= VALUE_BYTES_MAX) return value;
  throw new KvdError('KVD_TOO_LARGE', `${subject} ${bytes} bytes, and the limit is ${VALUE_BYTES_MAX}`);
}
