/** The errors of archives. */
import { ErrorOfKind } from '../../errors.js';

/**
 * `damaged`: a file is not what was written. `no-archive`: the folder is not an archive. `newer-format`: a later version
 * of kvd wrote it. `locked`: another process writes to it. `other-cluster`: it is of another cluster. `out-of-range`:
 * the archive does not have this moment. `ambiguous`: it has several that may be meant. `differs`: the log makes another
 * state here than it made on the replicas.
 */
export type ArchiveErrorKind =
  | 'damaged'
  | 'no-archive'
  | 'newer-format'
  | 'locked'
  | 'other-cluster'
  | 'out-of-range'
  | 'ambiguous'
  | 'differs';

export class ArchiveError extends ErrorOfKind<ArchiveErrorKind> {
  override name = 'ArchiveError';
}
