/**
 * Reads and filters the change history of a key or folder (a key prefix) for the console, newest first (`GET
 * /v1/history`). For each revision, the history has the time, the author, a reason, and the changed keys.
 */
import { type Bytes, readBytesField, percentEncode } from '../api/bytes.js';
import { readAllLines } from '../api/streams.js';

/** Selects the single key `name`, or all keys with the prefix `name`. */
export interface KeySelector {
  readonly by: 'key' | 'prefix';
  readonly name: Bytes;
}

export interface KeyEvent {
  readonly key: Bytes;
  /** Null: the key was deleted. */
  readonly value: Bytes | null;
  /** Null: there was no such key before, or its value has been erased. */
  readonly before: Bytes | null;
}

export interface HistoryRevision {
  readonly revision: number;
  readonly atMs: number;
  /** The author of the change, or an empty string if unknown. */
  readonly principal: string;
  readonly reason: string;
  readonly events: readonly KeyEvent[];
}

export type KeyAction = 'created' | 'changed' | 'deleted';

/** Which revisions to show. */
export interface HistoryCriteria {
  /** A substring of the author's name. Empty matches any author. */
  readonly author: string;
  /** Null: any. */
  readonly action: KeyAction | null;
  readonly fromMs: number;
  readonly untilMs: number;
}

export const NO_FILTER: HistoryCriteria = {
  author: '',
  action: null,
  fromMs: 0,
  untilMs: Number.POSITIVE_INFINITY,
};

export function actionOf({ value, before }: Pick<KeyEvent, 'value' | 'before'>): KeyAction {
  return value === null ? 'deleted' : before === null ? 'created' : 'changed';
}

export function matchesFilter(
  { atMs, principal, events }: HistoryRevision,
  { author, action, fromMs, untilMs }: HistoryCriteria,
): boolean {
  return (
    atMs >= fromMs &&
    atMs < untilMs &&
    principal.toLowerCase().includes(author.trim().toLowerCase()) &&
    (action === null || events.some((event) => actionOf(event) === action))
  );
}

/**
 * Returns the ranges that the user can restore to undo a revision that changed `keys`, smallest first: the key itself
 * if there is only one, then each folder that contains all the keys, up to the open folder `prefix`. For `a/b/x` in the
 * folder `a/`, these are `a/b/x`, `a/b/` and `a/`. Restoring a folder also undoes later changes to its other keys.
 */
export function enclosingRanges(keys: readonly Bytes[], prefix: Bytes): KeySelector[] {
  const [first = prefix, ...others] = keys;
  const ranges: KeySelector[] = others.length === 0 ? [{ by: 'key', name: first }] : [];
  // The length of the longest common prefix of the keys.
  let length = first.length;
  for (const key of others) while (!key.startsWith(first.slice(0, length))) length -= 1;
  for (let end = length; end > prefix.length; end -= 1)
    if (first[end - 1] === '/') ranges.push({ by: 'prefix', name: first.slice(0, end) });
  return [...ranges, { by: 'prefix', name: prefix }];
}

/** One JSON line of the response. */
interface HistoryLine {
  readonly revision: number;
  readonly time: string;
  readonly principal?: string;
  readonly reason?: string;
  readonly events: readonly (object & { readonly type: string; readonly previous?: object })[];
}

/** Reads up to `limit` lines of history, backward from revision `from`. A `from` of 0 means the latest revision. */
export async function readHistory(
  range: KeySelector,
  from: number,
  limit: number,
  signal: AbortSignal,
): Promise<readonly HistoryRevision[]> {
  const query = `${range.by}=${percentEncode(range.name)}`;
  const lines = await fetchHistoryLines(from === 0 ? query : `${query}&to_revision=${from}`, limit, signal);
  const revisions: HistoryRevision[] = [];
  for (const { revision, time, principal = '', reason = '', events } of lines) {
    const lineEvents = events.map((event) => ({
      key: readBytesField(event, 'key'),
      value: event.type === 'put' ? readBytesField(event, 'value') : null,
      before: event.previous === undefined ? null : readBytesField(event.previous, 'value'),
    }));
    // A revision with many keys is returned in several lines, last part first.
    const laterEvents = revisions.at(-1)?.revision === revision ? (revisions.pop()?.events ?? []) : [];
    revisions.push({
      revision,
      atMs: Date.parse(time),
      principal,
      reason,
      events: [...lineEvents, ...laterEvents],
    });
  }
  return revisions;
}

function fetchHistoryLines(query: string, limit: number, signal: AbortSignal): Promise<HistoryLine[]> {
  return readAllLines<HistoryLine>(`/v1/history?${query}&reverse&limit=${limit}`, { signal });
}
