import { statfsSync } from 'node:fs';

/** Returns the free bytes on the disk of `path`, or 0 if the file system does not report them. */
export function freeBytes(path: string): number {
  try {
    const { bavail, bsize } = statfsSync(path);
    return bavail * bsize;
  } catch {
    return 0;
  }
}
