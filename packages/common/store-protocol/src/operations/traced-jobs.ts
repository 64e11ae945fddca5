/** Adds a trace context to the operations that add a job, and removes it again. */
import type { KvdError } from '@kvd/protocol';
import type { TraceContext } from '../queue/trace-context.js';
import type { CallJob } from './add-wait.js';
import { type Enqueue, withAllOptions } from './enqueue.js';
import type { TxnOperation } from './operations.js';

export function addsJob(operation: TxnOperation): operation is Enqueue | CallJob {
  return operation?.type === 'enqueue' || operation?.type === 'call-job';
}

export function withTraceContext(operation: TxnOperation, trace: TraceContext | undefined): TxnOperation {
  if (trace === undefined || !addsJob(operation)) return operation;
  const job = operation.type === 'enqueue' ? withAllOptions(operation) : operation;
  return { ...job, named: operation.named ?? {}, trace };
}

/** The result has the oldest wire format that can express it, like an operation that never had a trace context. */
export function withoutTraceContext(operation: TxnOperation): TxnOperation {
  if (!addsJob(operation) || operation.trace === undefined) return operation;
  const { trace: _, named = {}, ...job } = operation;
  if (Object.keys(named).length > 0 || 'identity' in job) return { ...job, named };
  if (job.type === 'call-job' || job.group !== null || job.maxBackoffMs !== null) return job;
  const { terms, group: _group, maxBackoffMs: _maxBackoffMs, ...base } = job;
  return terms !== undefined && Object.values(terms).some((value) => value !== 0) ? { ...base, terms } : base;
}

/** True if the transaction should be sent again without trace contexts. They add to its size. */
export function mayBeDueToTraceContext({ code, outcome }: Pick<KvdError, 'code' | 'outcome'>): boolean {
  return outcome === 'not-done' && code === 'KVD_TOO_LARGE';
}
