/** The errors of a recovery. Nothing was changed; the originals never are. */

/**
 * `no-directory`: not the data directory of a replica. `locked`: a process has it open. `other-cluster`: the
 * directories belong to different clusters. `twice`: two belong to the same incarnation. `io`: the file
 * system refused. `unrecoverable`: no state can be built from what is left.
 */
export type RecoverErrorKind = 'no-directory' | 'locked' | 'other-cluster' | 'twice' | 'io' | 'unrecoverable';

export class RecoverError extends Error {
  readonly kind: RecoverErrorKind;

  constructor(kind: RecoverErrorKind, message: string) {
    super(message);
    this.name = 'RecoverError';
    this.kind = kind;
  }
}
