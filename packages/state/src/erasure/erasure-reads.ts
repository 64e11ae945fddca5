/** The key ranges that must be read from disk before an `erase` command is applied (apply/preparation.ts). */
import { type ErasureTarget, rangesOfErasure, type TxnOperation } from '@kvd/protocol';
import { keyText } from '@kvd/storage';

type RangeDeletion = Extract<TxnOperation, { type: 'delete-range' }>;

/** What a target covers. Single keys are looked up during apply, and do not count toward a slot's limit on ranges. */
export interface ErasureReads {
  readonly keys: readonly string[];
  readonly ranges: readonly RangeDeletion[];
}

/** Preparation and apply identify a range by its object, so both must get the same objects for a command. */
const readsByTarget = new WeakMap<ErasureTarget, ErasureReads>();

export function readsOfErasure(target: ErasureTarget): ErasureReads {
  const known = readsByTarget.get(target);
  if (known !== undefined) return known;
  const keys: string[] = [];
  const ranges: RangeDeletion[] = [];
  for (const { from, to } of rangesOfErasure(target)) {
    const key = keyText(from);
    if (keyText(to) === `${key}\0`) keys.push(key);
    else ranges.push({ type: 'delete-range', from, to });
  }
  const reads = { keys, ranges };
  readsByTarget.set(target, reads);
  return reads;
}
