/**
 * kvd/otel: traces requests, jobs and workflows with OpenTelemetry. The manual is docs/guide/MONITORING.md.
 *
 *     import { instrument } from 'kvd/otel';
 *     instrument();
 */
import { checkOptionNames, currentInstrumentation, setInstrumentation } from '@kvd/protocol';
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
