/** The query parameters and headers that several operations share. */
import {
  IDEMPOTENCY_KEY_BYTES_MAX,
  PRINCIPAL_BYTES_MAX,
  REASON_BYTES_MAX,
  TIMEOUT_MS_MAX,
} from '@kvd/store-protocol';
import { dateTime, enumOf, integer, type Properties, type Schema, string } from './json-schema.js';

export const CONSISTENCY: Properties = {
  consistency: enumOf(
    ['linearizable', 'stale'],
    'With `stale`, the replica answers from its own state, which may be out of date. Default: `linearizable`, unless `max_staleness_ms` or `min_revision` is given.',
  ),
  max_staleness_ms: integer(
    'A stale read that sees every write acknowledged more than this many ms ago. If the replica cannot show that, the read becomes linearizable.',
  ),
  min_revision: integer(
    'A stale read that sees this revision or a later one. If the replica does not reach it within an election timeout, ' +
      'the read becomes linearizable. If the cluster has not reached it either, the read returns the current state.',
  ),
};

export const POINT_IN_TIME: Properties = {
  revision: integer('Read the state at this revision. Default: the current revision.', 1),
  at: dateTime('Read the state at this time, which must include a time zone. Replaces `revision`.'),
};

export const KEY_RANGE: Properties = {
  prefix: string('Only keys with this prefix.'),
  from: string('Only keys from this one on.'),
  to: string('Only keys below this one.'),
};

export const KEY_OR_RANGE: Properties = {
  key: string('Only this key. Cannot be combined with `prefix`, `from` or `to`.'),
  ...KEY_RANGE,
};

export function limit(description: string): Schema {
  return integer(description, 1, 2 ** 31 - 1);
}

export const TIMEOUT_HEADER: Properties = {
  'Kvd-Timeout-Ms': integer('How long the replica keeps trying, in ms. Default: 5000.', 1, TIMEOUT_MS_MAX),
};

export const RETRY_HEADERS: Properties = {
  ...TIMEOUT_HEADER,
  'Idempotency-Key': {
    ...string('Makes the write safe to retry: a repeated request returns the first result.'),
    minLength: 1,
    maxLength: IDEMPOTENCY_KEY_BYTES_MAX,
  },
};

export const WRITE_HEADERS: Properties = {
  ...RETRY_HEADERS,
  'Kvd-Principal': {
    ...string('The author of the change, in UTF-8, for the history.'),
    maxLength: PRINCIPAL_BYTES_MAX,
  },
  'Kvd-Reason': {
    ...string('The reason for the change, in UTF-8, for the history.'),
    maxLength: REASON_BYTES_MAX,
  },
};

/** The headers that submitTraced() reads. */
export const TRACE_HEADERS: Properties = {
  traceparent: string('The W3C trace context, which is stored in the jobs that the request adds.'),
  tracestate: string('The data of tracing vendors that belongs to `traceparent`.'),
};

export const REVISION_HEADER = {
  'Kvd-Revision': { required: true, schema: integer('The revision at which the data was read.') },
};

export const TIME_HEADER = {
  'Kvd-Time': {
    schema: dateTime('If the request gave a time: when the last change up to that time was made.'),
  },
};
