/**
 * The W3C Trace Context of a job: the span that has added it. It is stored with the job, so that a worker can continue the
 * trace. It never changes what a request does, so it is left out wherever it would be a reason to fail.
 */
import { codec, type Codec, KvdError, record, str } from '@kvd/protocol';

/** The values of the two headers of W3C Trace Context. */
export interface TraceContext {
  /** The ids of the trace and the span, and whether the trace is sampled. */
  readonly traceparent: string;
  /** The data of tracing vendors. Empty if there is none. */
  readonly tracestate: string;
}

/** A later version may append fields. An id of zeros is invalid. */
const TRACEPARENT = /^(?!ff)([\da-f]{2})-((?!0{32})[\da-f]{32}-(?!0{16})[\da-f]{16}-[\da-f]{2})(-.*)?$/;
const TRACEPARENT_BYTES = 55;
/** The length that the standard asks every system to pass on. */
const TRACESTATE_BYTES_MAX = 512;

/** As the standard asks, an invalid `traceparent` is ignored, and so is a `tracestate` that is invalid or too long. */
export function parseTraceContext(traceparent: unknown, tracestate: unknown): TraceContext | undefined {
  const [, version, ids, more] = (typeof traceparent === 'string' && TRACEPARENT.exec(traceparent)) || [];
  if (ids === undefined || (version === '00' && more !== undefined)) return undefined;
  const hasState =
    typeof tracestate === 'string' &&
    tracestate.length <= TRACESTATE_BYTES_MAX &&
    /^[ -~]*$/.test(tracestate);
  return { traceparent: `00-${ids}`, tracestate: hasState ? tracestate : '' };
}

const uncheckedCodec = record<TraceContext>('trace context', {
  traceparent: str('traceparent', TRACEPARENT_BYTES),
  tracestate: str('tracestate', TRACESTATE_BYTES_MAX),
});

export const traceContextCodec: Codec<TraceContext> = codec(
  (out, trace) => uncheckedCodec.write(out, checked(trace)),
  (reader) => checked(uncheckedCodec.read(reader)),
);

function checked(trace: TraceContext): TraceContext {
  const { traceparent, tracestate } = parseTraceContext(trace.traceparent, trace.tracestate) ?? {};
  if (traceparent === trace.traceparent && tracestate === trace.tracestate) return trace;
  throw new KvdError('KVD_BAD_REQUEST', 'the trace context of a job is invalid');
}
