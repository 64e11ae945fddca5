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
/** Longer entries are the first to be removed from a `tracestate` that is too long. */
const LARGE_ENTRY_LENGTH = 128;
const PRINTABLE = /^[ -~]*$/;

/** As the standard asks, an invalid `traceparent` or `tracestate` is ignored, and a long `tracestate` is truncated. */
export function parseTraceContext(traceparent: unknown, tracestate: unknown): TraceContext | undefined {
  const [, version, ids, more] = (typeof traceparent === 'string' && TRACEPARENT.exec(traceparent)) || [];
  if (ids === undefined || (version === '00' && more !== undefined)) return undefined;
  return {
    traceparent: `00-${ids}`,
    tracestate: typeof tracestate === 'string' ? storableState(tracestate) : '',
  };
}

/** A header that can be stored stays as it is, which checked() relies on. */
function storableState(header: string): string {
  if (header.length <= TRACESTATE_BYTES_MAX && PRINTABLE.test(header)) return header;
  if (!PRINTABLE.test(header.replaceAll('\t', ''))) return '';
  // Spaces and tabs around an entry mean nothing, and an entry may be empty.
  const entries = header
    .split(',')
    .map((entry) => entry.trim())
    .filter((entry) => entry !== '');
  return entries.every((entry) => PRINTABLE.test(entry)) ? truncate(entries).join(',') : '';
}

/** Removes whole entries until the rest fits: first the large ones, and then any, each from the end. */
function truncate(entries: readonly string[]): readonly string[] {
  let excess = entries.join(',').length - TRACESTATE_BYTES_MAX;
  const keeps = (entry: string): boolean => {
    if (excess <= 0) return true;
    excess -= entry.length + 1;
    return false;
  };
  return entries
    .toReversed()
    .filter((entry) => entry.length <= LARGE_ENTRY_LENGTH || keeps(entry))
    .filter(keeps)
    .reverse();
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
