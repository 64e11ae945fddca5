/** Declares and documents the options and the result of restoreLog() and recoverLog(). */

/** The options of {@link restoreLog}. */
export interface RestoreLogOptions {
  /** The bytes of `log.backup()`, such as `fs.createReadStream(file)`. A Node.js stream is destroyed if the call fails. */
  readonly from: AsyncIterable<Uint8Array> | Iterable<Uint8Array>;
  /** The data directory, which is created if necessary. It may contain the machine's own files, but no log. */
  readonly data: string;
  /** The replica id of the new cluster's only member. Default: 1. */
  readonly id?: number | undefined;
}

/** The options of {@link recoverLog}. */
export interface RecoverLogOptions {
  /** The data directory of the surviving replica, which must be closed. */
  readonly data: string;
}

/** The result of {@link restoreLog} and {@link recoverLog}. */
export interface RestoredLog {
  /** The index of the last command that the new cluster has. Its next command gets a far higher one, which no earlier cluster has used. */
  readonly index: number;
}
