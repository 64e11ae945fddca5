/**
 * Reads a job's history, and builds the operations that add to it (docs/internals/WORKFLOWS.md, "Keys"). Values are held as
 * JSON text, so a handler cannot mutate them.
 *
 * The progress is stored in `notes/ID`. So are the steps that release 0.4.0 has stored:
 * `{"progress":…,"steps":{"NAME":…}}`. A job that lived through an upgrade can have steps in both places.
 */
import {
  byEnd,
  cancelRequestIn,
  carryOutRetry,
  type Compare,
  dueRetryOf,
  historyBehind,
  JOB_STEPS_MAX,
  joinJsonMembers,
  jsonMembers,
  KvdError,
  parseStoredWait,
  readSteps,
  readWaits,
  recordStepOperation,
  type RetryEvent,
  type StepRecord,
  SIGNAL_NUMBER_LIMIT,
  signalKey,
  stepsInNotes,
  stepValue,
  type StoredHistory,
  type StoredWait,
  TXN_OPERATIONS_MAX,
  type TxnOperation,
  VALUE_BYTES_MAX,
  waitKey,
  type WaitRecord,
  waitsPrefix,
} from '@kvd/store-protocol';
import { op } from '../../txn.js';
import type { Dispatch } from '../dispatch.js';
import { historyReader } from '../history-reader.js';
import { LINEARIZABLE, retryTransient } from '../retry.js';
import type { CallIds } from './call-ids.js';

/** A step of this length fits into a value, even if each character has to be escaped. */
const SMALL_STEP_CHARACTERS_MAX = VALUE_BYTES_MAX / 8;
/** Together with a batch of writes, this many call records are still well below the limits of a transaction. */
const CALL_RECORDS_PER_COMMIT = 64;

type Commit = (operations: readonly TxnOperation[]) => Promise<number>;

export class HistoryStore {
  /** The highest number among the job's step keys. */
  private lastStepNumber = 0;
  private readonly inlineSteps = new Map<string, string>();
  /** The history is known up to this revision, at least. */
  private knownRevision = 0;
  /** The highest `sequence` among the waits that are known to have ended. */
  seenSequence = 0;
  /** The revisions at which earlier runs withdrew waits, by name. */
  readonly withdrawals = new Map<string, number>();
  /** True if the history is that of the failed attempt, although the job has been retried. See readAndReopen(). */
  isRetryDeferred = false;
  /** The retry that this run has carried out before its replay. */
  appliedRetry: RetryEvent | undefined;

  /** @param dispatch returns the current one, while the job is running */
  constructor(
    private readonly dispatch: () => Dispatch,
    private readonly ids: CallIds,
  ) {}

  get isFull(): boolean {
    return this.lastStepNumber >= JOB_STEPS_MAX;
  }

  /** Returns the history at once if the job was delivered with all of it. */
  load(isWorkflow: boolean): StoredHistory | Promise<StoredHistory> {
    const dispatch = this.dispatch();
    const { hasStepKeys, hasWaits, text } = dispatch.notes;
    this.knownRevision = dispatch.lastWriteRevision;
    if (!hasStepKeys && !hasWaits) return this.remember({ steps: stepsInNotes(text), waits: [] });
    return this.readAndReopen(dispatch, isWorkflow).then((history) => this.remember(history));
  }

  private async readAndReopen(dispatch: Dispatch, isWorkflow: boolean): Promise<StoredHistory> {
    const { reference, notes, context } = dispatch;
    const { queue, id, claim } = reference;
    const read = historyReader(context.kv, LINEARIZABLE);
    const onWithdrawn = (name: string, revision: number, record: string): void => {
      this.withdrawals.set(name, revision);
      this.ids.addRecord(name, record);
    };
    const readAll = async (): Promise<StoredHistory> => {
      const [steps, waits] = await Promise.all([
        notes.hasStepKeys ? readSteps(read, context.keys, id) : stepsInNotes(notes.text),
        notes.hasWaits ? readWaits(read, context.keys, id, onWithdrawn) : [],
      ]);
      return { steps, waits };
    };
    const history = await retryTransient(readAll, context.session.signal);
    const retry = dueRetryOf(history);
    if (retry === undefined) return history;
    // Rule H13: only a replay of the unchanged history shows which calls the outcomes without an entry belong to.
    this.isRetryDeferred =
      isWorkflow &&
      !dispatch.hasReplayedFailure &&
      this.ids.hasCallWithoutEntry(historyBehind(history, retry));
    if (this.isRetryDeferred) return history;
    this.appliedRetry = retry;
    const commit = (operations: readonly TxnOperation[], compares?: readonly Compare[]): Promise<unknown> =>
      compares === undefined ? dispatch.commit(operations) : dispatch.commitIf(compares, operations);
    await retryTransient(
      () => carryOutRetry({ read, commit }, { queue, id, claim }, history, retry),
      context.session.signal,
    );
    this.knownRevision = dispatch.lastWriteRevision;
    // A request to cancel may have arrived before that revision.
    notes.hasWaits = true;
    const reopened = await retryTransient(readAll, context.session.signal);
    dispatch.isCancelRequested = cancelRequestIn(reopened) !== undefined;
    return reopened;
  }

  private remember(history: StoredHistory): StoredHistory {
    const stepsPrefix = this.dispatch().context.keys.steps(this.dispatch().reference.id);
    for (const { key, name, result } of history.steps) {
      if (key === null) this.inlineSteps.set(name, result);
      else this.lastStepNumber = Number(key.slice(stepsPrefix.length)) || this.lastStepNumber;
    }
    for (const { revision } of history.waits) this.knownRevision = Math.max(this.knownRevision, revision);
    return history;
  }

  /**
   * Returns the waits that have ended since the last call, in order. `json` is the field `endedWaits` of the job's notes.
   * If they were too large for that, they are read.
   */
  newlyEnded(json: string): readonly StoredWait[] | Promise<readonly StoredWait[]> {
    if (json === 'null') return this.readEnded();
    return this.unseen(
      [...jsonMembers(json)].flatMap(([name, record]) => parseStoredWait(name, record) ?? []),
    );
  }

  /** Like newlyEnded(), but includes the ends that the cluster has not reported yet. */
  async readEnded(): Promise<readonly StoredWait[]> {
    const { signal } = this.dispatch().context.session;
    return this.unseen(await retryTransient(() => this.readChangedWaits(), signal));
  }

  private unseen(waits: readonly StoredWait[]): readonly StoredWait[] {
    const ended = waits
      .filter(({ sequence, revision }) => sequence !== undefined && revision > this.knownRevision)
      .sort(byEnd);
    for (const { revision } of ended) this.knownRevision = Math.max(this.knownRevision, revision);
    return ended;
  }

  /** Lists the keys first, so that a large fan-out reads each result once. */
  private async readChangedWaits(): Promise<readonly StoredWait[]> {
    const { context, reference } = this.dispatch();
    const prefix = context.keys.prefix + waitsPrefix(reference.id);
    const waits: StoredWait[] = [];
    for await (const { key, modRevision } of context.kv.scan({ ...LINEARIZABLE, prefix, keysOnly: true })) {
      const entry = modRevision > this.knownRevision ? await context.kv.get(key, LINEARIZABLE) : undefined;
      // A wait that has changed since the listing is reported again.
      const wait =
        entry?.modRevision === modRevision &&
        parseStoredWait(key.slice(prefix.length), entry.text(), modRevision);
      if (wait) waits.push(wait);
    }
    return waits;
  }

  /** The key of the oldest signal of this name that the job has not received. */
  firstSignalKey(name: string): Promise<string | undefined> {
    const { context, reference } = this.dispatch();
    const keyOf = (number: number): string => context.keys.prefix + signalKey(reference.id, name, number);
    const range = { from: keyOf(0), to: keyOf(SIGNAL_NUMBER_LIMIT), keysOnly: true };
    const read = async (): Promise<string | undefined> => {
      // The range may also have signals whose names continue with a slash.
      for await (const { key } of context.kv.scan({ ...LINEARIZABLE, ...range }))
        if (key === keyOf(Number(key.slice(key.lastIndexOf('/') + 1)))) return key;
      return undefined;
    };
    return retryTransient(read, context.session.signal);
  }

  /** When that signal was sent. Undefined if there is none, or if it is malformed. */
  async firstSentMs(name: string): Promise<number | undefined> {
    const key = await this.firstSignalKey(name);
    const sentMs = jsonMembers((key && (await this.read(key))) ?? '').get('sentMs');
    return /^\d+$/.test(sentMs ?? '') ? Number(sentMs) : undefined;
  }

  /** The cluster's time. */
  nowMs(): Promise<number> {
    const { kv, session } = this.dispatch().context;
    return retryTransient(() => kv.now({ signal: session.signal }), session.signal);
  }

  /** The times of a wait, also of one that is withdrawn. Undefined if it has never been added. */
  async readWait(storedId: string): Promise<Pick<WaitRecord, 'endMs' | 'sinceMs' | 'untilMs'> | undefined> {
    const { context, reference } = this.dispatch();
    const record = await this.read(context.keys.prefix + waitKey(reference.id, storedId));
    if (record === undefined) return undefined;
    return parseStoredWait(storedId, jsonMembers(record).get('withdrawn') ?? record) ?? {};
  }

  private async read(key: string): Promise<string | undefined> {
    const { kv, session } = this.dispatch().context;
    return (await retryTransient(() => kv.get(key, LINEARIZABLE), session.signal))?.text();
  }

  /** Moves these ended waits ahead of the one with the sequence `before`, or else to the end. Returns the revision. */
  moveWaits(names: readonly string[], before: number | null): Promise<number> {
    const dispatch = this.dispatch();
    const { queue, id, claim } = dispatch.reference;
    return dispatch.commit(
      names.map((name) => ({ type: 'move-wait', wait: { queue, id, claim, name }, before })),
    );
  }

  /**
   * The operations that store these steps. Each call takes the next numbers.
   * @throws KvdError KVD_TOO_LARGE: they can never be stored
   */
  operationsFor(steps: readonly StepRecord[], resetsAttempts = false): TxnOperation[] {
    const { reference } = this.dispatch();
    if (this.lastStepNumber + steps.length > JOB_STEPS_MAX) throw tooManySteps();
    return steps.map((step) => {
      const { name, result } = step;
      const event = step.event && JSON.stringify(step.event);
      if (name.length + result.length + (event?.length ?? 0) > SMALL_STEP_CHARACTERS_MAX)
        checkSize('it takes', stepValue(step));
      this.lastStepNumber += 1;
      // A repetition after a lost response is stored again, and ignored by the replay.
      return recordStepOperation(reference, { name, result, event }, { replaces: true, resetsAttempts });
    });
  }

  /** Rule H13: commits the changed call records before `operations`, in the same transaction if that has room. Returns its revision. */
  async withCallRecords(operations: readonly TxnOperation[], commit: Commit): Promise<number> {
    const room =
      operations.length + CALL_RECORDS_PER_COMMIT <= TXN_OPERATIONS_MAX ? CALL_RECORDS_PER_COMMIT : 0;
    while (this.ids.updateRecords() > room)
      await this.commitCallRecords([], (puts) => this.dispatch().commit(puts));
    return this.commitCallRecords(operations, commit);
  }

  private async commitCallRecords(operations: readonly TxnOperation[], commit: Commit): Promise<number> {
    const { context, reference } = this.dispatch();
    const changes = this.ids.changes(CALL_RECORDS_PER_COMMIT);
    const keyOf = (name: string): string => context.keys.prefix + waitKey(reference.id, name);
    const revision = await commit([
      ...changes.records.map(([name, value]) =>
        value === null ? op.delete(keyOf(name)) : op.put(keyOf(name), value),
      ),
      ...operations,
    ]);
    changes.onSaved();
    return revision;
  }

  async saveProgress(progress: string): Promise<void> {
    const dispatch = this.dispatch();
    if (progress === dispatch.notes.progress) return;
    const steps = this.inlineSteps.size === 0 ? undefined : joinJsonMembers(this.inlineSteps);
    const json = joinJsonMembers(Object.entries({ progress, steps }));
    const key = dispatch.context.keys.keyOf('notes', dispatch.reference.id);
    await dispatch.commit([op.put(key, checkSize('the progress and the steps stored with it take', json))]);
    dispatch.notes.progress = progress;
  }
}

export function tooManySteps(): KvdError {
  return new KvdError('KVD_TOO_LARGE', `a job can have at most ${JOB_STEPS_MAX} steps`);
}

/** Returns `value` if it fits into one key. `subject` begins the error message, as in "the progress takes". */
export function checkSize(subject: string, value: string): string {
  const bytes = Buffer.byteLength(value);
  if (bytes <= VALUE_BYTES_MAX) return value;
  throw new KvdError('KVD_TOO_LARGE', `${subject} ${bytes} bytes, and the limit is ${VALUE_BYTES_MAX}`);
}
