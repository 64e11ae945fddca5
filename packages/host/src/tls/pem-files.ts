/** Reads the PEM files of --tls-cert, --tls-key and --tls-ca. Errors name the option. */
import { readFileSync } from 'node:fs';
import { fsErrorReason } from '@kvd/protocol/base';
import type { TlsPaths } from './credentials.js';

export const PEM_PARTS = ['cert', 'key', 'ca'] as const;
type PemPart = (typeof PEM_PARTS)[number];

export function readPemFile(part: PemPart, paths: TlsPaths): string {
  try {
    return readFileSync(paths[part], 'latin1');
  } catch (error) {
    throw unreadableFileError(part, paths, error);
  }
}

export function unreadableFileError(part: PemPart, paths: TlsPaths, error: unknown): Error {
  return new Error(`--tls-${part}: cannot read ${paths[part]}: ${fsErrorReason(error)}`, { cause: error });
}
