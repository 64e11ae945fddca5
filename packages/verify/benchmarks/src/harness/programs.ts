/** Helpers for running external programs. */
import { accessSync, constants } from 'node:fs';
import path from 'node:path';

/** Returns a message if the program is not on PATH, and an empty list otherwise. */
export function missingFromPath(program: string, debianPackage: string): string[] {
  const directories = (process.env['PATH'] ?? '')
    .split(path.delimiter)
    .filter((each) => path.isAbsolute(each));
  if (directories.some((directory) => isExecutable(path.join(directory, program)))) return [];
  return [`no ${program} on PATH (Debian: ${debianPackage})`];
}

/** Converts `{ port: 1 }` to `['--port', '1']`. */
export function toFlags(values: Readonly<Record<string, string | number>>): string[] {
  return Object.entries(values).flatMap(([name, value]) => [`--${name}`, String(value)]);
}

function isExecutable(file: string): boolean {
  try {
    accessSync(file, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}
