/** Builds something once for all test files of a run. The runner removes it when the run ends. */
import { existsSync, mkdtempSync, renameSync } from 'node:fs';
import path from 'node:path';

/** Returns the directory that `build` has filled, here or in another file. Do not change it. */
export function sharedBuild(name: string, build: (directory: string) => void): string {
  const shared = process.env.KVD_TEST_SHARED;
  if (shared === undefined) throw new Error('run this file with npm test');
  const directory = path.join(shared, name);
  if (existsSync(directory)) return directory;
  const partial = mkdtempSync(`${directory}-`);
  build(partial);
  try {
    renameSync(partial, directory);
  } catch (error) {
    // Another file may have built it meanwhile.
    if (!existsSync(directory)) throw error;
  }
  return directory;
}
