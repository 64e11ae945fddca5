/**
 * Refuses to erase a part of a replicated object. Instances that had applied an erased command would differ from those
 * that start later, and the object's snapshots would still reflect it.
 */
import { rangesOfErasure } from './erasure-ranges.js';
import type { ErasureTarget } from './erasures.js';

const INSIDE_OBJECT = /^kvd\/object\/[^/]+\/./s;
/** This becomes the result of a command, which is replicated, so it must never change. */
const MESSAGE =
  'erasing part of a replicated object would make its instances diverge, so nothing was erased: erase the whole prefix kvd/object/NAME/';

/** Returns the message that refuses the target, or null if it covers every object entirely or not at all. */
export function partialObjectRefusal(target: ErasureTarget): string | null {
  if (target.type === 'job') return null;
  const isPartial = rangesOfErasure(target).some(({ from }) =>
    INSIDE_OBJECT.test(Buffer.from(from).toString('latin1')),
  );
  return isPartial ? MESSAGE : null;
}
