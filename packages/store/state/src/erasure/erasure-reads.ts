/** The key ranges that must be read from disk before an `erase` command is applied (apply/preparation.ts). */
import { type ErasureTarget, erasureTargetAt, rangesOfErasure, type TxnOperation } from '@kvd/store-protocol';
import { keyText } from '@kvd/storage';

type RangeDeletion = Extract<TxnOperation, { type: 'delete-range' }>;

/** What a target covers. Single keys are looked up during apply, and do not count toward a slot's limit on ranges. */
export interface ErasureReads {
  readonly keys: readonly string[];
  readonly ranges: readonly RangeDeletion[];
}

/** Preparation and apply identify a range by its object, so both must get the same objects for a command. */
const readsByTarget = new WeakMap<ErasureTarget, ErasureReads>();
const unscopedReadsByTarget = new WeakMap<ErasureTarget, ErasureReads>();

/** `target` is that of the command. */
export function readsOfErasure(target: ErasureTarget, clusterVersion: number): ErasureReads {
  const effective = erasureTargetAt(target, clusterVersion);
  const cache = effective === target ? readsByTarget : unscopedReadsByTarget;
  const known = cache.get(target);
  if (known !== undefined) return known;
  const keys: string[] = [];
  const ranges: RangeDeletion[] = [];
  for (const { from, to } of rangesOfErasure(effective)) {
    const key = keyText(from);
    if (keyText(to) === `${key}\0`) keys.push(key);
    else ranges.push({ type: 'delete-range', from, to });
  }
  const reads = { keys, ranges };
  cache.set(target, reads);
  return reads;
}
