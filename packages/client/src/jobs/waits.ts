/**
 * The waits of one run of a job's handler: sleeps, waits for signals, and child jobs. A wait that had ended when the
 * run began is replayed. Any other stays pending for the whole run, and when the handler can do nothing but await it,
 * the job is suspended. The cluster dispatches it again when a wait ends (docs/internals/WORKFLOWS.md).
 *
 * Rule: a suspension settles no promise.
 * Why: an exception would run the handler's `catch` and `finally` blocks, although nothing has failed or finished.
 *
 * Rule: ended waits are replayed in the order in which they ended, one at a time, and only while the handler is idle:
 *   no step or write is in flight, and all microtasks have run.
 * Why: the handler then sees the same sequence of events in every run, whether a step is executed or replayed. So
 *   `Promise.race()` takes the same branch, and calls with the same name get the same numbers.
 */
import { errorMessage, KvdError, type WaitTarget, withCause } from '@kvd/protocol';
import { badRequest } from '../checks.js';
import { isRefusal, type StepHost, type Steps } from './steps.js';
import { WaitPromise } from './wait-promise.js';
import { kindOfRecord, valueOfWait, type WaitKind, type WaitOperation } from './wait-requests.js';
import type { StoredWait, WaitStore } from './wait-store.js';

/** The maximum number of characters of a wait's name quoted in a message. */
const NAME_SHOWN_MAX = 200;
const INSIDE_STEP =
  'a job cannot wait inside job.step(), because the step would run again from its start; wait between steps';

/** What the waits need from the job that runs them. */
export interface WaitHost extends StepHost {
  readonly target: Omit<WaitTarget, 'name'>;
  /** Returns null if no write or transition is in flight, and otherwise a promise that resolves when it has settled. */
  writesInFlight(): Promise<unknown> | null;
  /** Abandons the handler. */
  suspend(): void;
}

interface Wait {
  readonly name: string;
  readonly promise: WaitPromise<unknown>;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
}

interface EndedWait {
  readonly wait: Wait;
  readonly record: StoredWait;
}

export class Waits {
  /** The waits whose promises have not settled. */
  private readonly unsettled = new Set<Wait>();
  /** The ended waits that the handler has asked for and not yet received. When sorted, the next one is last. */
  private readonly ended: EndedWait[] = [];
  private isSorted = true;
  private isCheckScheduled = false;
  private isClosed = false;

  constructor(
    private readonly store: WaitStore,
    private readonly steps: Steps,
    private readonly host: WaitHost,
  ) {}

  /** Adds or replays a wait. `build` returns its operation, or throws if the arguments are invalid. */
  begin(kind: WaitKind, name: string, build: (target: WaitTarget) => WaitOperation): Promise<unknown> {
    const wait = this.newWait(typeof name === 'string' ? this.steps.allocateId(name) : String(name));
    const { signal, target } = this.host;
    try {
      if (signal.aborted) this.reject(wait, signal.reason);
      else if (typeof name !== 'string') throw badRequest(`the first argument of job.${kind}() is a name`);
      else if (this.steps.isInsideStep) throw badRequest(INSIDE_STEP);
      else void this.add(kind, wait, build({ ...target, name: wait.name }));
    } catch (error) {
      this.refuse(wait, error);
    }
    return wait.promise;
  }

  /** Looks, in the next turn of the event loop, whether the handler is idle. */
  scheduleCheck(): void {
    if (this.isCheckScheduled || this.unsettled.size === 0) return;
    this.isCheckScheduled = true;
    setImmediate(() => {
      this.isCheckScheduled = false;
      this.check();
    });
  }

  /** The handler has returned or thrown. Its remaining waits never settle, and do not suspend the job. */
  close(): void {
    this.isClosed = true;
  }

  private newWait(name: string): Wait {
    let settle!: Pick<Wait, 'resolve' | 'reject'>;
    const outcome = new Promise((resolve, reject) => {
      settle = { resolve, reject };
    });
    const promise = new WaitPromise(outcome, () => this.onUse(wait)).ignoreRejection();
    const wait: Wait = { name, promise, ...settle };
    this.unsettled.add(wait);
    return wait;
  }

  /** A step that awaits a wait from outside would never end, because the handler is not idle while a step runs. */
  private onUse(wait: Wait): void {
    if (this.unsettled.has(wait) && this.steps.isInsideStep) this.refuse(wait, badRequest(INSIDE_STEP));
    else this.scheduleCheck();
  }

  private async add(kind: WaitKind, wait: Wait, operation: WaitOperation): Promise<void> {
    try {
      const record = await this.store.add(operation);
      if (record !== undefined && kindOfRecord(record) !== kind)
        throw badRequest(
          `an earlier run used this name for job.${kindOfRecord(record)}(), and now it is used for job.${kind}()`,
        );
      if (record?.outcome !== undefined) {
        this.ended.push({ wait, record });
        this.isSorted = false;
      }
      this.scheduleCheck();
    } catch (error) {
      if (isRefusal(error)) return this.refuse(wait, error);
      // The attempt ends even if the handler catches this, because a later run would not see the same error.
      this.host.failAttempt(error);
      this.reject(wait, error);
    }
  }

  private check(): void {
    // The end of a step schedules another check.
    if (this.isClosed || this.host.signal.aborted || this.steps.running > 0) return;
    const writes = this.host.writesInFlight();
    if (writes !== null) void writes.then(() => this.scheduleCheck());
    else if (this.ended.length > 0) this.replayNext();
    else if ([...this.unsettled].some(({ promise }) => promise.isAwaited)) this.suspend();
  }

  private replayNext(): void {
    if (!this.isSorted) this.ended.sort((a, b) => byEnd(b, a));
    this.isSorted = true;
    const { wait, record } = this.ended.pop() as EndedWait;
    this.unsettled.delete(wait);
    try {
      wait.resolve(valueOfWait(wait.name, record));
    } catch (error) {
      wait.reject(error);
    }
    this.scheduleCheck();
  }

  private suspend(): void {
    if (this.steps.hasUnsavedErrors) {
      this.steps.saveCaughtErrors().then(
        () => this.scheduleCheck(),
        (error: unknown) => this.host.failAttempt(error),
      );
      return;
    }
    this.close();
    this.host.suspend();
  }

  /** Fails the job permanently, because another attempt would make the same call. */
  private refuse(wait: Wait, cause: unknown): void {
    const code = cause instanceof KvdError ? cause.code : 'KVD_BAD_REQUEST';
    const name = wait.name.slice(0, NAME_SHOWN_MAX);
    const message = `the job cannot wait for '${name}', and is not retried: ${errorMessage(cause)}`;
    const error = withCause(new KvdError(code, message), cause);
    this.host.failPermanently(error);
    this.reject(wait, error);
  }

  private reject(wait: Wait, error: unknown): void {
    this.unsettled.delete(wait);
    wait.reject(error);
  }
}

/** One revision can end several waits. Signals and children then come first, and timeouts follow by their deadline. */
function byEnd(a: EndedWait, b: EndedWait): number {
  const deadlineOf = ({ record }: EndedWait): number =>
    record.outcome === 'timeout' ? (record.untilMs ?? 0) : 0;
  return (
    a.record.revision - b.record.revision ||
    // A load or a restore writes waits in one revision that had ended in several.
    (a.record.endMs ?? 0) - (b.record.endMs ?? 0) ||
    deadlineOf(a) - deadlineOf(b) ||
    (a.wait.name < b.wait.name ? -1 : 1)
  );
}
