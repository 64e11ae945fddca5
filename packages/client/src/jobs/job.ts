/** A job while a worker has it. */
import { inspect } from 'node:util';
import {
  afterFailure,
  dataIn,
  JOB_DATA_BYTES_MAX,
  type JobRecord,
  JsonText,
  KvdError,
  type Leaving,
  type QueueKeys,
  type TxnOperation,
  writeJson,
} from '@kvd/protocol';
import { bad } from '../checks.js';
import { op, type OperationDone, type TxnResult } from '../txn.js';
import { type GivenJob, movesOf } from './old-clusters.js';
import { commit, type Operations } from './operations.js';
import { persist, settle } from './persist.js';
import type { Shift } from './shift.js';
import type { Together } from './together.js';

/** The longest time that a timer can take. */
export const TIMER_MS_MAX = 2 ** 31 - 1;

/** What a job needs of its worker. */
export interface Employer {
  readonly kv: Operations;
  readonly keys: QueueKeys;
  readonly shift: Shift;
  /** True: the cluster leaves it to clients who does a job. */
  readonly isOld: boolean;
  /** How long jobs of the queue are kept unless they say so themselves. */
  readonly keepMs: number;
  readonly ends: Together;
}

export interface Notes {
  readonly progress?: unknown;
  readonly steps?: Readonly<Record<string, unknown>>;
}

export class Job<Data = unknown> {
  readonly id: string;
  readonly data: Data;
  /** The number of this attempt, from 1 on. */
  readonly attempt: number;
  /** @internal The worker has nothing to do with it any more. */
  isOver = false;
  /** @internal It is on its way to its end. */
  isLeaving = false;
  private readonly stopped = new AbortController();
  /** Ends the wait for the handler. */
  private interrupt: (why: unknown) => void = () => undefined;
  /** Settles when it is known whether the job was ended. */
  private leaving: Promise<unknown> = Promise.resolve();
  /** Settles when the notes are stored. */
  private noting: Promise<unknown> = Promise.resolve();
  private readonly steps = new Map<string, Promise<unknown>>();

  /** @internal */
  constructor(
    private readonly employer: Employer,
    private readonly given: GivenJob,
    private readonly record: JobRecord,
    private notes: Notes,
  ) {
    this.id = given.id;
    this.data = record.data as Data;
    this.attempt = given.attempt;
  }

  /** Fires when the job was cancelled, its time is over, somebody else may have it, or the worker waits no longer. */
  get signal(): AbortSignal {
    return this.stopped.signal;
  }

  /** The data as it was sent: JSON, whose numbers may be longer than those of JavaScript. */
  text(): string {
    return dataIn(this.given.record).text;
  }

  /**
   * Does a part of the job once: its result is stored, as JSON, and each attempt gets that. `task` may
   * run again if the process died before that was stored, so give other systems `job.id` and the name of the step.
   *
   * @throws KvdError KVD_LOCK_LOST: the job is no longer this worker's
   */
  step<T>(name: string, task: () => T): Promise<Awaited<T>> {
    if (typeof name !== 'string' || typeof task !== 'function')
      throw bad("a step has a name and a function: job.step('charge', () => …)");
    const known = this.steps.get(name) ?? this.doStep(name, task);
    this.steps.set(name, known);
    // The handler may try it again.
    known.catch(() => this.steps.delete(name));
    return known as Promise<Awaited<T>>;
  }

  private async doStep(name: string, task: () => unknown): Promise<unknown> {
    const { steps = {} } = this.notes;
    if (Object.hasOwn(steps, name)) return steps[name];
    this.signal.throwIfAborted();
    const result = (await task()) ?? null;
    const stored: unknown = JSON.parse(writeJson(result, `the result of step '${name}'`));
    await this.note(({ steps: others, ...notes }) => ({ ...notes, steps: { ...others, [name]: stored } }));
    return stored;
  }

  /** Says how far the job is, in any JSON. `queue.get(id)` shows it. */
  async setProgress(progress: unknown): Promise<void> {
    const stored: unknown = JSON.parse(writeJson(progress, 'progress'));
    await this.note((notes) => ({ ...notes, progress: stored }));
  }

  /**
   * Ends the job, and does `operations` in the same transaction: both or neither. Resolves with their results. A
   * handler that returns without it ends the job, too.
   *
   * @throws KvdError KVD_LOCK_LOST: the job is no longer this worker's. Nothing was done.
   */
  async finish(...operations: readonly TxnOperation[]): Promise<readonly OperationDone[]> {
    if (this.isOver && !this.signal.aborted) throw bad(`job '${this.id}' is finished already`);
    return this.leave({ to: 'done' }, operations);
  }

  /** @internal Resolves with what the handler returns. Rejects when the job is stopped, whatever the handler does. */
  async run(handler: (job: this) => unknown): Promise<unknown> {
    const { attemptTimeoutMs: ms } = this.record;
    const late = (): void =>
      this.stop(new KvdError('KVD_TIMEOUT', `the attempt took longer than ${ms} ms`, 'unknown'));
    const timer = ms === undefined ? undefined : setTimeout(late, Math.min(ms, TIMER_MS_MAX));
    try {
      return await new Promise((resolve, reject) => {
        this.interrupt = reject;
        Promise.resolve(handler(this)).then(resolve, reject);
      });
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * @internal Ends the job of a handler that has returned. Tries until that is known to be done. `onUnkept` is told why
   * the result cannot be kept.
   */
  async end(returned: unknown, onUnkept: (why: unknown) => void): Promise<void> {
    if (await this.hasLeft()) return;
    let value: JsonText | undefined;
    try {
      if (returned !== undefined) value = asResult(returned);
    } catch (error) {
      onUnkept(error);
    }
    await persist(() => this.leave({ to: 'done', value }), this.employer.shift.signal);
  }

  /** @internal Notes a failed attempt. Returns true if that was the last one. */
  async fail(error: unknown): Promise<boolean> {
    if (await this.hasLeft()) return false;
    const text = error instanceof Error ? (error.stack ?? error.message) : textOf(error);
    const leaving = afterFailure(this.record, this.attempt, text);
    await persist(() => this.leave(leaving), this.employer.shift.signal);
    return leaving.to === 'failed';
  }

  /** Gives the job back to the queue. Somebody begins it at once, and this attempt does not count. */
  async release(): Promise<void> {
    if (!(await this.hasLeft())) await this.leave({ to: 'waiting' });
  }

  /** Is the job over, once what is on its way is known? */
  private async hasLeft(): Promise<boolean> {
    await this.leaving.catch(() => undefined);
    return this.isOver;
  }

  /** @internal The handler is told to stop. */
  stop(why: KvdError): void {
    this.stopped.abort(why);
    this.interrupt(why);
  }

  /** @internal Somebody else may have the job. */
  lose(
    why = new KvdError('KVD_LOCK_LOST', `job '${this.id}' is no longer this worker's`, 'not-done'),
  ): KvdError {
    this.isOver = true;
    this.stop(why);
    return why;
  }

  /** Ends this worker's hold on the job, and does `operations` with it. */
  private leave(
    leaving: Leaving,
    operations: readonly TxnOperation[] = [],
  ): Promise<readonly OperationDone[]> {
    this.isLeaving = true;
    const left = this.commit(leaving, operations).finally(() => {
      this.isLeaving = false;
    });
    this.leaving = left;
    return left;
  }

  private async commit(
    leaving: Leaving,
    operations: readonly TxnOperation[],
  ): Promise<readonly OperationDone[]> {
    const { keys, isOld, ends } = this.employer;
    const { keepMs = this.employer.keepMs } = this.record;
    const move = op.moveJob(keys.queue, this.id, leaving.to, { ...leaving, claim: this.given.claim, keepMs });
    if (!isOld && operations.length === 0) {
      const done = await ends.add(move);
      if (done.type !== 'job-moved' || !done.moved) throw this.lose();
      this.isOver = true;
      return [];
    }
    const moves = isOld ? movesOf(keys, this.given, leaving) : [move];
    const { results } = await this.change([...moves, ...operations]);
    this.isOver = true;
    return results.slice(moves.length);
  }

  /** Does the operations if this worker still has the job. */
  private async change(operations: readonly TxnOperation[]): Promise<TxnResult> {
    const { kv, keys, shift } = this.employer;
    const change = keys.whileHeld(this.id, this.given.claim, ...operations);
    const done = await settle(
      kv,
      () => commit(kv, change),
      () => shift.signal,
    );
    if (done.succeeded) return done;
    throw this.lose();
  }

  private async note(change: (notes: Notes) => Notes): Promise<void> {
    const noted = this.noting.then(async () => {
      const notes = change(this.notes);
      await persist(
        () => this.change([op.put(this.employer.keys.of('notes', this.id), JSON.stringify(notes))]),
        this.employer.shift.signal,
      );
      this.notes = notes;
    });
    this.noting = noted.catch(() => undefined);
    await noted;
  }
}

/** @throws KvdError: it is no JSON, or too much */
function asResult(returned: unknown): JsonText {
  const text = writeJson(returned, 'the result');
  if (Buffer.byteLength(text) <= JOB_DATA_BYTES_MAX) return new JsonText(text);
  throw new KvdError('KVD_TOO_LARGE', `the result has more than ${JOB_DATA_BYTES_MAX} bytes`);
}

/** What a handler has thrown that is no Error. */
export function textOf(thrown: unknown): string {
  return typeof thrown === 'string' ? thrown : inspect(thrown);
}
