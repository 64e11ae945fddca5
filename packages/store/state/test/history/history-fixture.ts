/** Builds transactions, and reads the history of a state. */
import {
  type Command,
  type Compare,
  type HistoryPage,
  type HistoryPosition,
  type KvEvent,
  CLUSTER_VERSION,
  type TxnOperation,
} from '@kvd/store-protocol';
import type { OrderedStore } from '@kvd/storage';
import type { KvState } from '../../src/kv-state.js';
import { bytes, call, text } from '../helpers.js';

/** Most values in the fuzz test are stored out of line, and some inline. */
export const OPTIONS = {
  cacheBytes: 2000,
  outOfLineBytes: 6,
  bulkDeleteKeysMin: 3,
  spanRevisions: 50,
  initialScanEvents: 20,
  versionLayout: 'spans',
} as const;
export const NO_ORIGIN = { session: 0, sequence: 0, lowestUnanswered: 0 };
const MEMBER = { replicaId: 1, role: 'voter', incarnation: 'ab'.repeat(16), address: '127.0.0.1:1' } as const;
/** The latest cluster version is in effect from the second slot on. */
export const INITIAL_CONFIGURATION = {
  type: 'configuration',
  configuration: {
    clusterId: 'cd'.repeat(16),
    alpha: 1,
    replaces: 0,
    members: [MEMBER],
    acceptQuorum: 0,
    level: CLUSTER_VERSION,
  },
} as const;

export function txn(
  compares: readonly Compare[],
  success: readonly TxnOperation[],
  failure: readonly TxnOperation[] = [],
): Command {
  return { type: 'txn', origin: NO_ORIGIN, compares, success, failure };
}

export const putOp = (key: string, value: string, lease = 0): TxnOperation => ({
  type: 'put',
  key: bytes(key),
  value: bytes(value),
  lease,
});

export function getAt(state: KvState, key: string, revision: number): Promise<string | null> {
  const request = { type: 'get', timeoutMs: 1, consistency: 'stale', key: bytes(key), revision } as const;
  return call<{ readonly value: Uint8Array } | null>((done) => state.getAt(request, done)).then((entry) =>
    entry === null ? null : text(entry.value),
  );
}

export async function history(
  state: KvState,
  from: string,
  to: string,
  revision: number,
): Promise<HistoryPage[]> {
  const pages: HistoryPage[] = [];
  let start: HistoryPosition | null = { revision, index: 0 };
  while (start !== null) {
    const query = { from: bytes(from), to: bytes(to), start, limit: 0, previous: true };
    const page: HistoryPage = await call((done) => state.history(query, done));
    pages.push(page);
    start = page.next;
  }
  return pages;
}

export async function historyBack(
  state: KvState,
  from: string,
  to: string,
  limit: number,
): Promise<HistoryPage[]> {
  const pages: HistoryPage[] = [];
  let before: HistoryPosition | null = { revision: 0, index: 0 };
  while (before !== null) {
    const query = { from: bytes(from), to: bytes(to), before, limit };
    const page: HistoryPage = await call((done) => state.historyBack(query, done));
    if (limit > 0 && page.revisions.length > limit) throw new Error('more revisions than the limit');
    pages.push(page);
    before = page.next;
  }
  return pages;
}

/** An event as one line: revision, key, new value and previous one. */
export function line(revision: number, event: KvEvent): string {
  const before = event.previous === null ? '-' : text(event.previous.value);
  const key = event.type === 'put' ? event.entry.key : event.key;
  return `${revision} ${text(key)} ${event.type === 'put' ? text(event.entry.value) : '-'} ${before}`;
}

export function lines(pages: readonly HistoryPage[]): string[] {
  return pages.flatMap(({ revisions }) =>
    revisions.flatMap(({ revision, events }) => events.map((event) => line(revision, event))),
  );
}

export async function countRecords(store: OrderedStore): Promise<number> {
  const reader = store.range({ gte: Buffer.from('G'), lt: Buffer.from('H') });
  let count = 0;
  for (;;) {
    const pairs = await call<readonly unknown[]>((done) => reader.next(1000, done));
    if (pairs.length === 0) break;
    count += pairs.length;
  }
  reader.close();
  return count;
}
