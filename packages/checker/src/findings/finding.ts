/**
 * Results of the checks other than linearizability: each is a fact that cannot be, explained in a sentence.
 */

export type FindingKind =
  /** An acknowledged write is missing from what a replica holds at the end. */
  | 'lost-write'
  /** A number is not the sum of its additions: one was lost or applied twice. */
  | 'sum-wrong'
  /** Replicas hold different values at the end. */
  | 'replicas-differ'
  /** One mutation took effect twice. */
  | 'applied-twice'
  /** An operation has a smaller revision than one that ended before it began. */
  | 'revision-went-back'
  /** Two mutations have the same revision. */
  | 'revision-shared'
  /** A read does not fit what the write with its revision was answered. */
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

  /** In `operations`, final reads may stand as -1. */
  add(kind: FindingKind, key: string | null, operations: readonly number[], explanation: string): void {
    this.count++;
    if (key !== null) this.keys.add(key);
    if (this.list.length < FINDINGS_MAX) {
      this.list.push({ kind, key, operations: operations.filter((index) => index >= 0), explanation });
    }
  }
}

const FINDINGS_MAX = 100;
