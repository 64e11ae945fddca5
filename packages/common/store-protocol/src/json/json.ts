/**
 * The JSON encoding of entries, events, leases and results, in kvctl and over HTTP. Bytes are written as text if they
 * are valid UTF-8 (`key`), and otherwise as base64 under another name (`keyBase64`), so no key or value is altered.
 * Lease ids and 64-bit integers are decimal strings. Applications depend on the field names: add names, but never
 * change one. The manual is docs/reference/HTTP.md.
 */
import type { CommandResult, OperationOutcome } from '../commands/commands.js';
import { txnOperationJson } from '../operations/operations.js';
import type { JournalEntry, Lease } from '../requests/responses.js';
import type { KvEvent, RevisionEvents, RevisionNote } from '../requests/history.js';
import { bytesField, entryJson, type JsonFields } from './entry-json.js';
import { operationId } from '../commands/operation-id.js';

/** The latest time that a Date can hold. */
const DATE_MS_MAX = 8.64e15;

/** An event in a watch or in the history. `previous` is left out when it is not known. */
export function eventJson(event: KvEvent): JsonFields {
  const previous = event.previous === null ? {} : { previous: entryJson(event.previous) };
  if (event.type === 'put') return { type: 'put', ...entryJson(event.entry), ...previous };
  return { type: 'delete', ...bytesField('key', event.key), modRevision: event.modRevision, ...previous };
}

/** An entry of a journal (an application's append-only log). `details`: include its time and author, if known. */
export function journalEntryJson(
  { index, value, wallMs, principal }: JournalEntry,
  details: boolean,
): JsonFields {
  const fields = { index, ...bytesField('value', value) };
  if (!details) return fields;
  return { ...fields, ...(wallMs > 0 && { time: timeJson(wallMs) }), ...(principal !== '' && { principal }) };
}

/** Formats ms since 1970 as ISO 8601. A time too large for a Date is shown as the latest possible date. */
export function timeJson(wallMs: number): string {
  return new Date(Math.min(wallMs, DATE_MS_MAX)).toISOString();
}

/** What a revision did, when, by whom and why. Fields that the client did not set are left out. */
export function revisionJson({ revision, note, events }: RevisionEvents): JsonFields {
  return { revision, ...noteJson(note), events: events.map(eventJson) };
}

/** The metadata of a revision: its time, the id of the write that made it, its author (`principal`) and reason. */
export function noteJson(note: RevisionNote): JsonFields {
  return {
    time: timeJson(note.wallMs),
    ...(note.session === 0 ? {} : { operation: operationId(note.session, note.sequence) }),
    ...(note.idempotencyKey.length === 0 ? {} : bytesField('idempotencyKey', note.idempotencyKey)),
    ...(note.principal === '' ? {} : { principal: note.principal }),
    ...(note.reason === '' ? {} : { reason: note.reason }),
  };
}

/** A lease with its TTL and remaining time. Its keys are listed only if `withKeys` is true. */
export function leaseJson({ lease, ttlMs, remainingMs, keys }: Lease, withKeys: boolean): JsonFields {
  const keysField = withKeys ? { keys: keys.map((key) => bytesField('key', key)) } : {};
  return { lease: String(lease), ttlMs, remainingMs, ...keysField };
}

/** The result of a command that succeeded. The HTTP API and kvctl each format errors themselves. */
export function resultJson(result: Exclude<CommandResult, { type: 'error' }>): JsonFields {
  switch (result.type) {
    case 'put':
      return { revision: result.revision };
    case 'deleted':
      return { revision: result.revision, deleted: result.deleted };
    case 'txn': {
      const { revision, succeeded, results } = result;
      return { revision, succeeded, results: results.map(txnOperationJson) };
    }
    case 'lease':
      return { lease: String(result.lease), ttlMs: result.ttlMs };
    // The result of a guarded command (one with preconditions) that created no revision.
    case 'applied':
      return { revision: result.revision, ...(result.lease !== 0 && { lease: String(result.lease) }) };
    case 'erased':
      return { id: result.id, revision: result.revision, erased: result.erased };
    case 'outcome':
      return outcomeJson(result.outcome);
    case 'session':
      return { session: String(result.session) };
    case 'done':
    case 'response':
      return {};
  }
}

/** The answer to a client that asks whether an earlier write was applied, and with which result. */
export function outcomeJson(outcome: OperationOutcome): JsonFields {
  if (outcome.status !== 'applied') return { status: outcome.status };
  const { result } = outcome;
  if (result.type !== 'error') return { status: 'applied', result: resultJson(result) };
  return { status: 'applied', error: { code: result.code, message: result.message } };
}
