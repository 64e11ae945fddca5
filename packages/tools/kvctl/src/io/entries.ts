/**
 * Formats the client library's results for kvctl's output: entries (a key with its value and revisions), watch events,
 * revisions of the history, and transaction results. Each `…Fields` function builds the JSON output with the
 * serializers of @kvd/store-protocol, and each `…Text` function builds the text output.
 */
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
} from '@kvd/store-protocol';
import { type Encoding, printable, printableAs } from './bytes.js';

export function entryFields(entry: Entry, keysOnly = false): JsonFields {
  return entryJson(wireEntry(entry), keysOnly);
}

export function eventFields(event: WatchEvent): JsonFields {
  const { key, modRevision } = event;
  const previous = event.previous === undefined ? null : wireEntry(event.previous);
  if (event.type === 'delete') return eventJson({ type: 'delete', key, modRevision, previous });
  // oxlint-disable-next-line typescript/no-misused-spread -- only the fields are wanted
  return eventJson({ type: 'put', entry: { ...event, value: event.value ?? EMPTY_BYTES }, previous });
}

/** The time, author and reason of a revision. Unknown fields are omitted. */
export function revisionMetadataFields(result: HistoryRevision): JsonFields {
  const { wallMs, operationId, idempotencyKey, principal, reason } = result;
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

export function revisionMetadataText(result: HistoryRevision): string {
  const { wallMs, principal, reason } = result;
  // These strings are untrusted. Control characters must not reach the terminal.
  const authorText = principal === '' ? '' : `  ${printable(Buffer.from(principal))}`;
  const reasonText = reason === '' ? '' : `  (${printable(Buffer.from(reason))})`;
  return `${timeOf(wallMs)}${authorText}${reasonText}`;
}

const EMPTY_BYTES = new Uint8Array(0);

/** Converts the client's entry to the protocol's type, in which `key` is bytes rather than text. */
function wireEntry(entry: Entry): WireEntry {
  // oxlint-disable-next-line typescript/no-misused-spread -- only the fields are wanted
  return { ...entry, key: entry.keyBytes };
}

/** A column to append to a line about an entry. It is empty unless the key has an expiry time. */
export function expiryColumn({ expiresMs }: { readonly expiresMs?: number }): string {
  return expiresMs === undefined ? '' : `\t(expires ${timeOf(expiresMs)})`;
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
  return [`${branch}, revision ${revision}`, ...results.map((result) => `  ${stepResultText(result)}`)].join(
    '\n',
  );
}

/** The JSON of `kvctl outcome`: whether a write was applied, with its result if the cluster still has that. */
export function outcomeFields(outcome: OperationOutcome): JsonFields {
  if (outcome.status !== 'applied') return outcomeJson(outcome);
  const { result } = outcome;
  return {
    status: 'applied',
    result: result.type === 'txn' ? txnFields(result as TxnResult) : resultJson(result),
  };
}

function stepResultFields(result: TxnStepResult): JsonFields {
  if (result.type !== 'entry') return txnOperationJson(result);
  return { get: result.entry === undefined ? null : entryFields(result.entry) };
}

function stepResultText(result: TxnStepResult): string {
  if (result.type === 'deleted') return `deleted ${result.deleted}`;
  if (result.type === 'entry')
    return result.entry === undefined
      ? 'get: (absent)'
      : `get: ${printable(result.entry.keyBytes)}\t${printable(result.entry.value)}`;
  // Any other result is printed from the first field of its JSON: as `name` if that is true, else as `name: value`.
  const [[name, value] = []] = Object.entries(txnOperationJson(result));
  return value === true ? `${name}` : `${name}: ${typeof value === 'string' ? value : JSON.stringify(value)}`;
}

/**
 * Describes the revision that was found for the time `atMs` (--at). Both times are printed in UTC, so that the user
 * notices if --at was read in an unintended time zone.
 */
export function pointInTimeText(
  revision: number,
  createdMs: number | null | undefined,
  atMs?: number,
): string {
  const createdText = typeof createdMs === 'number' ? `, created ${timeOf(createdMs)}` : '';
  return `revision ${revision}${createdText}${atMs === undefined ? '' : `, the latest as of ${timeOf(atMs)}`}`;
}
