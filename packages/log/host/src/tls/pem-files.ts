/**
 * Reads --tls-cert, --tls-key, --tls-ca and --tls-crl, each of which is PEM text or the path of a PEM file. Errors name
 * the option, and never repeat a value that may be a private key.
 */
import { existsSync, readFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { fsErrorReason } from '@kvd/protocol';
import type { OptionNamer } from '../option-names.js';

export const PEM_PARTS = ['cert', 'key', 'ca'] as const;
type PemPart = (typeof PEM_PARTS)[number] | 'crl';

export function isPemText(value: string): boolean {
  return value.includes('-----BEGIN ');
}

/** How a message refers to a value that has been read. */
export function pemSourceName(value: string): string {
  return isPemText(value) ? 'the given text' : value;
}

export function readPemSync(part: PemPart, value: string, nameOf: OptionNamer): string {
  try {
    return isPemText(value) ? value : readFileSync(value, 'latin1');
  } catch (error) {
    throw unreadableError(part, value, error, nameOf);
  }
}

export async function readPem(part: PemPart, value: string, nameOf: OptionNamer): Promise<string> {
  try {
    return isPemText(value) ? value : await readFile(value, 'latin1');
  } catch (error) {
    throw unreadableError(part, value, error, nameOf);
  }
}

function unreadableError(part: PemPart, value: string, cause: unknown, nameOf: OptionNamer): Error {
  // The cause has the value too.
  if (!isEvidentlyPath(value))
    return new Error(`${nameOf(`tls-${part}`)} is neither PEM text nor the path of a readable file`);
  return new Error(`${nameOf(`tls-${part}`)}: cannot read ${value}: ${fsErrorReason(cause)}`, { cause });
}

/** A key in base64, hex or JSON has no file extension, and does not begin with an existing directory. */
function isEvidentlyPath(value: string): boolean {
  const directory = dirname(value);
  return /^.*\.\w+$/.test(value) || (!['.', '/'].includes(directory) && existsSync(directory));
}
