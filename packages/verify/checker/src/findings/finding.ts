/**
 * Findings are what the history checker reports from its checks other than linearizability. A history is the recorded
 * operations of clients on a key-value store. Each finding is an anomaly that a correct store cannot produce, with a
 * one-sentence explanation.
 */

export type FindingKind =
  /** An acknowledged write is missing from a replica's final state. */
  | 'lost-write'
  /** A counter is not the sum of its increments: one was lost or applied twice. */
  | 'sum-wrong'
  /** Replicas hold different values at the end. */
  | 'replicas-differ'
  /** One mutation took effect twice. */
  | 'applied-twice'
  /** An operation has a smaller revision than one that ended before it began. */
  | 'revision-went-back'
  /** Two mutations have the same revision. */
  | 'revision-shared'
  /** A read contradicts the response to the write that has the same revision. */
  | 'revision-mismatch';

export interface Finding {
  readonly kind: FindingKind;
  /** Null when the finding concerns the whole store. */
  readonly key: string | null;
  /** Indices of the operations concerned. */
  readonly operations: readonly number[];
  readonly explanation: string;
}

/** Collects findings. Beyond `FINDINGS_MAX` it only counts them. */
export class Findings {
  readonly list: Finding[] = [];
  count = 0;
  /** All keys with a finding, including findings beyond the list. */
  readonly keys = new Set<string>();

  /** `operations` are indices into the history. -1 stands for a read of a replica's final state, and is dropped. */
  add(kind: FindingKind, key: string | null, operations: readonly number[], explanation: string): void {
    this.count++;
    if (key !== null) this.keys.add(key);
    if (this.list.length < FINDINGS_MAX) {
      this.list.push({ kind, key, operations: operations.filter((index) => index >= 0), explanation });
    }
  }
}

const FINDINGS_MAX = 100;
