/**
 * The interface between the client and `kvd/otel`. The instrumentation is a global, because a bundler may give each of them
 * its own copy of the package. Later releases must therefore keep this interface, or use another symbol.
 */
import type { TraceContext } from './queue/trace-context.js';

export interface Instrumentation {
  /** Runs work that belongs to no caller, such as a batch or a long poll. */
  untraced<T>(work: () => T): T;
  /** The caller's span, to be passed to startSend(). */
  currentCaller(): object;
  startSend(queue: string, caller: object | undefined): SendSpan;
  traceHandler(job: TracedJob): HandlerSpans;
  /** Runs one attempt of a step's function. */
  traceStep(name: string, attempt: number, task: () => Promise<unknown>): Promise<unknown>;
  /** Runs a call in one client span, however many requests it makes. An older `kvd/otel` lacks it. */
  traceCall?<T>(name: string, call: () => Promise<T>): Promise<T>;
}

/** Exactly one of its methods must be called. */
export interface SendSpan {
  readonly context: TraceContext | undefined;
  end(jobId: string | undefined, isAdded?: boolean): void;
  fail(error: unknown, jobId?: string): void;
}

export interface TracedJob {
  readonly queue: string;
  readonly id: string;
  readonly context: TraceContext | undefined;
}

/** The spans of one call of a handler: one for each period between two suspensions. */
export interface HandlerSpans {
  /** Starts a span, in which it runs `work`. */
  start<T>(attempt: number, work: () => T): T;
  end(failure?: { readonly error: unknown }): void;
}

const INSTRUMENTATION = Symbol.for('kvd.instrumentation');
const globals = globalThis as { [INSTRUMENTATION]?: Instrumentation | undefined };

export function currentInstrumentation(): Instrumentation | undefined {
  return globals[INSTRUMENTATION];
}

export function setInstrumentation(instrumentation: Instrumentation | undefined): void {
  globals[INSTRUMENTATION] = instrumentation;
}
