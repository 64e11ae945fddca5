/**
 * Errors of a disaster recovery. When one is thrown, nothing was changed; the original directories are never modified.
 */

/**
 * - `no-directory`: not the data directory of a replica.
 * - `locked`: a process has it open.
 * - `other-cluster`: the directories belong to different clusters.
 * - `twice`: a directory was given twice, or two are copies of the same directory (they have the same incarnation).
 * - `io`: a file system operation failed.
 * - `unrecoverable`: no state can be built from what is left.
 * - `apply-failed`: a command cannot be applied, and is not skipped.
 * - `bad-skip`, `bad-key`: the command to skip, or the key to delete, does not exist.
 */
export type RecoverErrorKind =
  | 'no-directory'
  | 'locked'
  | 'other-cluster'
  | 'twice'
  | 'io'
  | 'unrecoverable'
  | 'apply-failed'
  | 'bad-skip'
  | 'bad-key';

export class RecoverError extends Error {
  readonly kind: RecoverErrorKind;

  constructor(kind: RecoverErrorKind, message: string) {
    super(message);
    this.name = 'RecoverError';
    this.kind = kind;
  }
}
