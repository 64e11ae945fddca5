/**
 * kvd/otel: traces requests, jobs and workflows with OpenTelemetry. The manual is docs/guide/MONITORING.md.
 *
 *     import { instrument } from 'kvd/otel';
 *     instrument();
 */
import { checkOptionNames, currentInstrumentation, setInstrumentation } from '@kvd/store-protocol';
import { trace, type TracerProvider } from '@opentelemetry/api';
import { JobTracing } from './job-tracing.js';
import { traceRequests } from './request-tracing.js';

/** Options of `instrument()`. */
export interface InstrumentOptions {
  /** Where the spans go. Default: the global provider, which may also be registered later. */
  readonly tracerProvider?: TracerProvider | undefined;
}

/**
 * Starts tracing all kvd clients of this process, also those that are already connected. Returns a function that stops it.
 * Calling it again replaces the earlier call.
 *
 * It needs a global context manager, which the provider's `register()` installs, even if you pass `tracerProvider`. Without
 * one, steps and child jobs start traces of their own, and the worker emits a process warning.
 *
 * **Spans** follow OpenTelemetry's conventions for messaging and for databases. A replay makes no spans for the steps and
 * child jobs that it passes.
 *
 * | span | kind | what it covers | parent |
 * |---|---|---|---|
 * | `send QUEUE` | producer | adding one job, with `add()`, `op.enqueue()` or `job.call()` | the caller's span, also if several calls share a transaction |
 * | `process QUEUE` | consumer | a handler, until it ends or its job is suspended. Each resumption and each attempt has a span | the `send` span, to which it also links |
 * | `step NAME` | internal | one attempt of a step's function | the `process` span, or your own span around the call |
 * | `get`, `put`, `txn` and so on | client | a request that your code makes inside a span, including `job.transact()` | that span |
 * | `queue.get`, `queue.result`, `queue.signal` | client | one call of that method inside a span, with all its requests | that span |
 *
 * **Attributes** contain no keys, values or job data. Only the message of an error may name them.
 *
 * | attribute | spans | value |
 * |---|---|---|
 * | `messaging.system` | `send`, `process`, `step` | `kvd` |
 * | `messaging.destination.name` | `send`, `process`, `step` | the name of the queue |
 * | `messaging.message.id` | `send`, `process`, `step` | the job's id. The `send` span of `job.call()` lacks an id that the cluster generates |
 * | `messaging.operation.type`, `messaging.operation.name` | `send`, `process` | `send` or `process` |
 * | `kvd.job.added` | `send` | false if the job exists already, or the transaction took its other branch |
 * | `kvd.job.attempt` | `process` | the attempt of the job |
 * | `kvd.step.name`, `kvd.step.attempt` | `step` | the name and the attempt of the step |
 * | `db.system.name`, `db.operation.name` | client spans | `kvd`, and the name of the span |
 * | `server.address`, `server.port` | client spans | the last replica that was tried, unless it is embedded |
 * | `error.type` | those that fail, which also have the status `ERROR` | the kind of error |
 *
 * **The trace context** is stored in the job, without baggage. A signal does not join the sender's trace to the job's. A
 * successor continues the trace of its predecessor, so in an endless chain of jobs, start a new trace with
 * `context.with(ROOT_CONTEXT, () => op.enqueue(…))`.
 *
 * Tracing never makes a request fail. A job is added without its trace context if its data leaves no room for it, and
 * during an upgrade from a release without tracing.
 *
 * @throws KvdError KVD_BAD_REQUEST: an option is unknown
 */
export function instrument(options: InstrumentOptions = {}): () => void {
  const { tracerProvider = trace } = checkOptionNames('instrument', options, ['tracerProvider']);
  const tracer = tracerProvider.getTracer('kvd');
  const instrumentation = new JobTracing(tracer);
  const isCurrent = (): boolean => currentInstrumentation() === instrumentation;
  const stopTracingRequests = traceRequests(tracer, isCurrent);
  setInstrumentation(instrumentation);
  return () => {
    stopTracingRequests();
    if (isCurrent()) setInstrumentation(undefined);
  };
}
