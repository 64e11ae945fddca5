/** Reads the PEM files of --tls-cert, --tls-key and --tls-ca. Errors name the option. */
import { readFileSync } from 'node:fs';
import { reasonOf } from '@kvd/protocol';
import type { TlsPaths } from './credentials.js';

export const PARTS = ['cert', 'key', 'ca'] as const;
type Part = (typeof PARTS)[number];

export function read(part: Part, paths: TlsPaths): string {
  try {
    return readFileSync(paths[part], 'latin1');
  } catch (error) {
    throw unreadable(part, paths, error);
  }
}

export function unreadable(part: Part, paths: TlsPaths, error: unknown): Error {
  return new Error(`--tls-${part}: cannot read ${paths[part]}: ${reasonOf(error)}`, { cause: error });
}
