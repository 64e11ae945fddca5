/** The client's side of tracing: the spans of calls and of added jobs. Without `kvd/otel`, nothing here does any work. */
import {
  addsJob,
  currentInstrumentation,
  type Enqueue,
  KvdError,
  mayBeDueToTraceContext,
  type SendSpan,
  type TxnOperation,
  withTraceContext,
} from '@kvd/store-protocol';

/** A property instead of a WeakMap, so that it survives when the operation is copied. */
const CALLER = Symbol.for('kvd.caller');

interface TxnResult {
  readonly succeeded: boolean;
  readonly results: readonly { readonly type: string; readonly id?: string; readonly added?: boolean }[];
}

type Branches = readonly [success: readonly TxnOperation[], failure: readonly TxnOperation[]];

export function untraced<T>(work: () => T): T {
  const instrumentation = currentInstrumentation();
  return instrumentation === undefined ? work() : instrumentation.untraced(work);
}

export function traceCall<T>(name: string, call: () => Promise<T>): Promise<T> {
  return currentInstrumentation()?.traceCall?.(name, call) ?? call();
}

/** The operation may be committed later, and together with those of other callers. */
export function rememberCaller(operation: Enqueue): Enqueue {
  const caller = currentInstrumentation()?.currentCaller();
  return caller === undefined ? operation : Object.assign(operation, { [CALLER]: caller });
}

/** Commits the branches, with a span for each job that they add. */
export function commitTraced<Result extends TxnResult>(
  branches: Branches,
  commit: (branches: Branches) => Promise<Result>,
): Promise<Result> {
  const instrumentation = currentInstrumentation();
  if (instrumentation === undefined || !branches.every((branch) => Array.isArray(branch)))
    return commit(branches);
  const startSpan = (operation: TxnOperation): SendSpan | undefined =>
    addsJob(operation)
      ? instrumentation.startSend(operation.queue, (operation as { [CALLER]?: object })[CALLER])
      : undefined;
  const spans = branches.map((branch) => branch.map(startSpan));
  return spans.flat().some(Boolean) ? commitWithSpans(branches, spans, commit) : commit(branches);
}

async function commitWithSpans<Result extends TxnResult>(
  branches: Branches,
  spans: readonly (readonly (SendSpan | undefined)[])[],
  commit: (branches: Branches) => Promise<Result>,
): Promise<Result> {
  const traced = (branch: 0 | 1): TxnOperation[] =>
    branches[branch].map((operation, index) => withTraceContext(operation, spans[branch]?.[index]?.context));
  const sends = branches.flatMap((operations, branch) =>
    operations.flatMap((operation, index) => {
      const span = spans[branch]?.[index];
      return span === undefined ? [] : [{ span, branch, index, id: (operation as Enqueue).id || undefined }];
    }),
  );
  try {
    let result: Result;
    try {
      result = await commit([traced(0), traced(1)]);
    } catch (error) {
      if (!(error instanceof KvdError && mayBeDueToTraceContext(error))) throw error;
      result = await commit(branches);
    }
    for (const { span, branch, index, id } of sends) {
      const done = branch === (result.succeeded ? 0 : 1) ? result.results[index] : undefined;
      span.end(done?.id ?? id, done?.added ?? false);
    }
    return result;
  } catch (error) {
    for (const { span, id } of sends) span.fail(error, id);
    throw error;
  }
}
