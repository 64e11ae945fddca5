/** Formats entries, events, history and the results of transactions as JSON and as text. */
import type { Entry, HistoryRevision, OperationOutcome, TxnResult, WatchEvent } from '@kvd/client';
import {
  bytesField,
  entryJson,
  eventJson,
  type JsonFields,
  outcomeJson,
  resultJson,
  txnOperationJson,
  type Entry as WireEntry,
} from '@kvd/protocol';
import { type Encoding, printable, printableAs } from './bytes.js';

export function entryFields(entry: Entry, keysOnly = false): JsonFields {
  return entryJson(wireEntry(entry), keysOnly);
}

export function eventFields(event: WatchEvent): JsonFields {
  const { key, modRevision } = event;
  const previous = event.previous === undefined ? null : wireEntry(event.previous);
  if (event.type === 'delete') return eventJson({ type: 'delete', key, modRevision, previous });
  const { value = NOTHING, createRevision, version, lease } = event;
  return eventJson({
    type: 'put',
    entry: { key, value, createRevision, modRevision, version, lease },
    previous,
  });
}

/** The time, author and reason of a revision. Unknown fields are omitted. */
export function noteFields(done: HistoryRevision): JsonFields {
  const { wallMs, operationId, idempotencyKey, principal, reason } = done;
  return {
    time: timeOf(wallMs),
    operation: operationId,
    ...(idempotencyKey === undefined ? {} : bytesField('idempotencyKey', Buffer.from(idempotencyKey))),
    ...(principal === '' ? {} : { principal }),
    ...(reason === '' ? {} : { reason }),
  };
}

export function eventText(event: WatchEvent, typedAs: Encoding = 'text'): string {
  const key = printableAs(typedAs, event.key);
  return event.value === undefined ? `delete ${key}` : `put    ${key}\t${printableAs(typedAs, event.value)}`;
}

export function noteText(done: HistoryRevision): string {
  const { wallMs, principal, reason } = done;
  // These strings are untrusted. Control characters must not reach the terminal.
  const by = principal === '' ? '' : `  ${printable(Buffer.from(principal))}`;
  const why = reason === '' ? '' : `  (${printable(Buffer.from(reason))})`;
  return `${timeOf(wallMs)}${by}${why}`;
}

const NOTHING = new Uint8Array(0);

function wireEntry(entry: Entry): WireEntry {
  const { keyBytes: key, value, createRevision, modRevision, version, lease } = entry;
  return { key, value, createRevision, modRevision, version, lease };
}

/** Formats a time as ISO 8601. Null when it is unknown. */
export function timeOf(wallMs: number | null | undefined): string | null {
  return typeof wallMs === 'number' ? new Date(wallMs).toISOString() : null;
}

type TxnStepResult = TxnResult['results'][number];

export function txnFields({ revision, succeeded, results }: TxnResult): JsonFields {
  return { revision, succeeded, results: results.map(stepResultFields) };
}

export function txnText({ revision, succeeded, results }: TxnResult): string {
  const branch = succeeded ? 'then' : 'else';
  return [`${branch}, revision ${revision}`, ...results.map((done) => `  ${stepResultText(done)}`)].join(
    '\n',
  );
}

export function outcomeFields(outcome: OperationOutcome): JsonFields {
  if (outcome.status !== 'applied') return outcomeJson(outcome);
  const { result } = outcome;
  return {
    status: 'applied',
    result: result.type === 'txn' ? txnFields(result as TxnResult) : resultJson(result),
  };
}

function stepResultFields(done: TxnStepResult): JsonFields {
  if (done.type !== 'entry') return txnOperationJson(done);
  return { get: done.entry === undefined ? null : entryFields(done.entry) };
}

function stepResultText(done: TxnStepResult): string {
  if (done.type === 'deleted') return `deleted ${done.deleted}`;
  if (done.type === 'entry')
    return done.entry === undefined
      ? 'get: (absent)'
      : `get: ${printable(done.entry.keyBytes)}\t${printable(done.entry.value)}`;
  const [[name, value] = []] = Object.entries(txnOperationJson(done));
  return value === true ? `${name}` : `${name}: ${typeof value === 'string' ? value : JSON.stringify(value)}`;
}

/**
 * Describes a revision found by time, including when it was created, since the requested time may have been in a
 * different time zone.
 */
export function pointInTimeText(revision: number, madeMs: number | null | undefined, atMs?: number): string {
  const made = typeof madeMs === 'number' ? `, created ${timeOf(madeMs)}` : '';
  return `revision ${revision}${made}${atMs === undefined ? '' : `, the latest as of ${timeOf(atMs)}`}`;
}
