/**
 * Errors of a disaster recovery. When one is thrown, nothing was changed; the original directories are never modified.
 */

/** kvctl makes an error code of each kind, and docs/reference/ERRORS.md shows its docstring. */
export type RecoverErrorKind =
  /** The path is not the data directory of a replica. */
  | 'no-directory'
  /** A process is using the directory. Stop it first. */
  | 'locked'
  /** The directories belong to different clusters. */
  | 'other-cluster'
  /** A directory was given twice, or two are copies of the same directory. */
  | 'twice'
  /** A file could not be read or written. */
  | 'io'
  /** The directories do not contain enough to build a cluster. */
  | 'unrecoverable'
  /** A command fails, and is not skipped. See docs/guide/BACKUP.md, "A command cannot be applied". */
  | 'apply-failed'
  /** The command that `--skip` names does not exist. */
  | 'bad-skip'
  /** The key that `--delete-key` names does not exist. */
  | 'bad-key';

export class RecoverError extends Error {
  readonly kind: RecoverErrorKind;

  constructor(kind: RecoverErrorKind, message: string) {
    super(message);
    this.name = 'RecoverError';
    this.kind = kind;
  }
}
