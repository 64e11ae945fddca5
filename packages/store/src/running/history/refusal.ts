/** Says why the past cannot be read. */
import { KvdError, type Revision } from '@kvd/protocol';
import type { StateModel } from '../apply/model.js';
import type { TextRange } from '../state/key-range.js';

/** Why a range cannot be read as of this revision: KVD_FUTURE_REVISION or KVD_COMPACTED. Null if it can. */
export function refusalOf(model: StateModel, revision: Revision, range: TextRange): KvdError | null {
  if (revision > model.revision) {
    const message = `revision ${revision} was asked for, but this replica is at ${model.revision}`;
    return new KvdError('KVD_FUTURE_REVISION', message);
  }
  const oldest = model.compactRevisionOf(range);
  return revision < oldest ? compacted(revision, oldest) : null;
}

export function compacted(revision: Revision, oldest: Revision): KvdError {
  const message = `revision ${revision} is compacted, the oldest that can be read is ${oldest}`;
  return new KvdError('KVD_COMPACTED', message);
}
