/**
 * Detects a kvd that was installed with `npm install --global`. npm does not record where a global package came from, so
 * `npm update --global` replaces it with the unrelated package that has the name `kvd` in the public registry.
 */
import { existsSync, realpathSync } from 'node:fs';
import path from 'node:path';

/** Returns the directory of the global package that contains the file `program`, or null if it is not in one. */
export function globalPackageOf(program: string | undefined): string | null {
  if (program === undefined || !existsSync(program)) return null;
  const [directory, lib] = /^(.*\/lib)\/node_modules\/kvd(?=\/)/.exec(realpathSync(program)) ?? [];
  if (directory === undefined || lib === undefined) return null;
  // A project may be called lib too. Its package.json records the source of each package.
  return existsSync(path.join(lib, 'package.json')) ? null : directory;
}
