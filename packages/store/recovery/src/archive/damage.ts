/** Tells a damaged file of an archive from a failing disk or a newer format, which are no reason to give the file up. */
import { ArchiveError } from '@kvd/archive';
import { BackupError } from '../errors.js';

export function isDamage(error: unknown): error is ArchiveError | BackupError {
  return (error instanceof ArchiveError || error instanceof BackupError) && error.kind !== 'newer-format';
}

/** Returns a `catch` handler that turns damage into `value`, and rethrows any other error. */
export function ifDamaged<T>(value: T): (error: unknown) => T {
  return (error) => {
    if (isDamage(error)) return value;
    throw error;
  };
}
