/** The state of one transaction branch in the reference model (txn-model.ts), which its operations read and change. */
import { type ErrorCode, supports, type TxnOperation } from '@kvd/store-protocol';
import { putEntry } from './entries.js';
import { jobClockOf, type KeyView, lastSequenceOf, numbersBefore, viewOf } from './job-records.js';
import type { ModelEntry, MvccModel } from './versions.js';

/** The context that a transaction needs besides the keys. */
export interface ModelTxnContext {
  /** True if the lease exists. */
  readonly isLease: (lease: number) => boolean;
  /** The last sequence number that the journal or queue with this key prefix has used. */
  readonly lastNumber: (prefix: string) => number;
  /** The command's unique position in the log, from which job ids are generated. */
  readonly position: number;
  readonly wallMs: number;
  /** The cluster version of the slot. */
  readonly clusterVersion: number;
}

/** The changes that the selected branch has made so far. The fields without a comment are as in `ModelTxnResult`. */
export interface TxnBranchState {
  readonly versions: MvccModel;
  readonly context: ModelTxnContext;
  readonly operations: readonly TxnOperation[];
  /** The new entry of each key changed so far, or null if the key is deleted. */
  readonly changed: Map<string, ModelEntry | null>;
  readonly numbers: Map<string, number>;
  readonly added: Map<string, Set<string>>;
  /** The keys `job/ID` of the jobs whose state `move-job` has changed. */
  readonly moved: Set<string>;
  readonly completed: Map<string, number[]>;
  readonly overruled: string[];
  /** The keys `job/ID` of the jobs that `complete-job` has ended. Their `keepMs` does not keep out a successor. */
  readonly mayHaveSuccessor: Set<string>;
  /** The keys `job/ID` of the jobs that have completed so that a new job with their id is their successor. */
  readonly finished: Set<string>;
  /** The keys `job/ID` of the jobs to which a step has given all their attempts again. */
  readonly reset: Set<string>;
  /** The number of job ids generated so far. */
  generatedIdCount: number;
}

export function hasStrictQueues({ clusterVersion }: ModelTxnContext): boolean {
  return supports(clusterVersion, 'strict-queues');
}

export function hasLifeCycle({ clusterVersion }: { readonly clusterVersion: number }): boolean {
  return supports(clusterVersion, 'job-life-cycle');
}

/** The keys as they were before the transaction. */
export function storedView({ versions }: TxnBranchState): KeyView {
  return viewOf(versions, new Map());
}

/** The keys after the branch's preceding operations. */
export function currentView({ versions, changed }: TxnBranchState): KeyView {
  return viewOf(versions, changed);
}

/** Puts a key, or deletes it if the value is null. Fails if the branch has already changed the key. */
export function writeOnce(
  { versions, changed }: TxnBranchState,
  key: string,
  value: string | null,
): ErrorCode | null {
  if (changed.has(key)) return 'KVD_BAD_REQUEST';
  changed.set(key, value === null ? null : putEntry(versions, key, value));
  return null;
}

/** Deletes the key if it existed before the transaction. */
export function deleteIfStored({ versions, changed }: TxnBranchState, key: string): void {
  if (versions.get(key) !== null) changed.set(key, null);
}

/** The entry after the branch's preceding operations. */
export function currentEntry({ versions, changed }: TxnBranchState, key: string): ModelEntry | null {
  return changed.has(key) ? (changed.get(key) ?? null) : versions.get(key);
}

/** Allocates the next sequence number of a journal or queue, skipping any number whose key already exists. */
export function nextNumber(
  { numbers, context, versions }: TxnBranchState,
  prefix: string,
  keySuffixOf: (number: number) => string,
): number {
  let number = (numbers.get(prefix) ?? context.lastNumber(prefix)) + 1;
  while (versions.get(prefix + keySuffixOf(number)) !== null) number += 1;
  numbers.set(prefix, number);
  return number;
}

/** Rule H1: a wait that the branch ends follows all that have ended before, even if the branch has withdrawn them. */
export function nextSequenceOf(branch: TxnBranchState, queue: string, id: string): number | undefined {
  if (!hasLifeCycle(branch.context)) return undefined;
  const earlier = [storedView(branch), currentView(branch)].map((keys) => lastSequenceOf(keys, queue, id));
  return Math.max(numbersBefore(branch.versions.revision + 1), ...earlier) + 1;
}

/** The time of the job's signals and waits in this branch. */
export function eventMsOf(
  branch: TxnBranchState,
  { queue, id }: { readonly queue: string; readonly id: string },
): number {
  const { clusterVersion, wallMs } = branch.context;
  return supports(clusterVersion, 'log-ordered-signals')
    ? jobClockOf(storedView(branch), queue, id, wallMs)
    : wallMs;
}
