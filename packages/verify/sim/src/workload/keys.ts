/** The keys that the simulator's clients use. Each kind of operation has its own prefix. */
import type { KeyRange } from '@kvd/store-protocol';
import type { ModelRange } from '../reference/versions.js';

/** Converts a latin1 string, with one character per byte, to bytes. */
export function bytes(text: string): Buffer {
  return Buffer.from(text, 'latin1');
}

export function bytesOf({ from, to }: ModelRange): KeyRange {
  return { from: bytes(from), to: bytes(to) };
}

export function keyAt(index: number): string {
  return `k${String(index).padStart(4, '0')}`;
}

/** A text that occurs in only one value of a run. `part` distinguishes the values of one operation. */
export function markerOf({ index }: { readonly index: number }, part = 'value'): string {
  return `<erasable ${part} ${index}>`;
}

export function markersIn(text: string): readonly string[] {
  return text.match(/<erasable [a-z]+ \d+>/g) ?? [];
}

/** Accounts of the bank. Money is moved between them but never created. */
export const ACCOUNTS = 5;
/** The initial balance of each account. */
export const FUNDS = 100;
/** The range of all keys that start with `bank`. */
export const BANK = { from: 'bank', to: 'banl' } as const;
export function accountAt(index: number): string {
  return `bank${index}`;
}

export function counterAt(index: number): string {
  return `count${index % 2}`;
}

/** The keys that transactions compare, write and delete. */
export function txnKeyAt(index: number): string {
  return `tx${index % 4}`;
}

/** The number of keys that transactions remove by range deletion, each in its own range. */
export const RANGE_KEYS = 20;
export function rangeKeyAt(index: number): string {
  return `tz${String(index).padStart(2, '0')}`;
}

export function lockAt(index: number): string {
  return `lock${index % 2}`;
}

/** The key that only the holder of the lock may write. */
export function fencedKeyOf(lock: string): string {
  return `guarded-${lock}`;
}

/** The queue whose keys are written directly, bypassing the queue API (fuzzer.ts). */
export const FUZZ_QUEUE = 'odd';
export const WORKFLOW_FUZZ_QUEUE = 'odd-workflows';
/** The queues of workflows.ts. */
export const WORKFLOW_QUEUE = 'workflows';
export const CHILD_QUEUE = 'children';

export const ENTIRE_KEYSPACE = { from: '', to: '' } as const;
