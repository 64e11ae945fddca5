/**
 * Finds the promise that an async function returns, given a promise that it awaits. That is how a wait inside a function learns
 * that the function has lost a race (call-promise.ts).
 *
 * The language does not expose this link, but an async stack trace follows it. A marked promise is awaited by a function with a
 * unique name, which then appears in the trace of whatever that promise depends on. The trace ends at a promise with several
 * subscribers, and some runtimes have none. Nothing is found then, and the wait counts as awaited.
 */
import { sharedAcrossCopies } from '@kvd/protocol';
import { awaitingFunctions, taskNameIn } from '../../../awaiters.js';
import { NativePromise } from '../deferred.js';

/** The objects that stand for the marked promises, by the name of the function that awaits each. */
const marks = new Map<string, WeakRef<object>>();
/** A promise that has lost a race may never settle. */
const collected = new FinalizationRegistry<string>((name) => marks.delete(name));
const markNumbers = sharedAcrossCopies('promiseMarks', { last: 0 });

export function newMarkName(): string {
  markNumbers.last += 1;
  return `kvdPromise${markNumbers.last}`;
}

/** From now on, findMark() returns `mark` for what a function of this name awaits. */
export function setMark(name: string, mark: object): void {
  marks.set(name, new WeakRef(mark));
  collected.register(mark, name);
}

/** Subscribes to `promise`, as `then()` does. findMark() returns `mark` for what the promise depends on. */
export function markPromise<T>(
  promise: Promise<T>,
  mark: object,
  onFulfilled: (value: T) => void,
  onRejected: (error: unknown) => void,
): void {
  const name = newMarkName();
  setMark(name, mark);
  void {
    [name]: async (): Promise<void> => {
      try {
        onFulfilled(await promise);
      } catch (error) {
        onRejected(error);
      }
    },
  }[name]?.();
}

export function hasMarks(): boolean {
  return marks.size > 0;
}

export interface TraceEnd {
  /** That of the nearest marked promise. */
  readonly mark: object | undefined;
  /** True if the handler's result depends on the promise, with no marked one in between. */
  readonly reachesHandler: boolean;
  /** True if the trace passes an observed input of a combinator, or a callback of `then()`. */
  readonly isInBranch: boolean;
}

/** Finds what awaits the function that is running. */
export function findMarkOfCaller(): TraceEnd {
  const functions = awaitingFunctions();
  const names = functions.match(/\bkvdPromise\d+\b/g);
  const name = names?.find((each) => marks.has(each)) ?? '';
  const task = taskNameIn(functions);
  return {
    mark: marks.get(name)?.deref(),
    reachesHandler: task !== undefined,
    isInBranch: names !== null,
  };
}

/** True if the code that is running is awaited by the handler, and is no input of a combinator. */
export function isCallerHandler(): boolean {
  const { reachesHandler, isInBranch } = findMarkOfCaller();
  return reachesHandler && !isInBranch;
}

/** Finds what depends on the promise that `resolve` would settle. `resolve` is not called. */
export function findMark(resolve: (value: never) => unknown): Promise<TraceEnd> {
  return new NativePromise((onFound) => {
    const trace = (): Promise<never> => {
      onFound(findMarkOfCaller());
      return new NativePromise(() => undefined);
    };
    void NativePromise.resolve().then(trace).then(resolve);
  });
}
