/** Reads files or stdin (`-`), whole or line by line. Every read has a limit. */
import { decodeLines, decodeText, TextError, type TextLine } from '@kvd/store-protocol';
import { createReadStream } from 'node:fs';
import { access, constants, stat } from 'node:fs/promises';
import type { Readable } from 'node:stream';
import { CliError, EXIT, fsErrorReason, refused, usage } from '../errors.js';

/** Reads all bytes. @throws CliError when it cannot be read, or is longer than `bytesMax` */
export async function readAll(file: string, bytesMax: number): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of await openInput(file)) {
    chunks.push(chunk);
    bytes += chunk.length;
    if (bytes > bytesMax) {
      throw new CliError(
        EXIT.refused,
        'KVD_TOO_LARGE',
        `${nameOf(file)}: longer than the ${bytesMax} bytes allowed`,
      );
    }
  }
  return Buffer.concat(chunks);
}

/**
 * Reads a whole text file, with its line endings normalized to LF.
 *
 * @throws CliError as readAll() does, and with exit code 4 (refused) if the file is not text
 */
export async function readText(file: string, bytesMax: number): Promise<string> {
  const bytes = await readAll(file, bytesMax);
  try {
    return withLineFeeds(decodeText(bytes));
  } catch (error) {
    throw toCliError(file, error);
  }
}

/**
 * Streams a text file line by line.
 *
 * @throws CliError as openInput() does, and with exit code 4 (refused) if a line is not text or is too long
 */
export async function* readLines(file: string, lineBytesMax: number): AsyncGenerator<TextLine> {
  try {
    yield* decodeLines(await openInput(file), lineBytesMax);
  } catch (error) {
    throw toCliError(file, error);
  }
}

export function withLineFeeds(text: string): string {
  return text.replace(/\r\n?/g, '\n');
}

function toCliError(file: string, error: unknown): unknown {
  return error instanceof TextError ? refused(`${nameOf(file)}: ${error.message}`) : error;
}

/** Opens the file or stdin. @throws CliError usage when it cannot be opened or is a directory */
export async function openInput(file: string): Promise<Readable> {
  if (file === '-') return process.stdin;
  await checkInput(file);
  return createReadStream(file);
}

/** Fails early when the file cannot be read. @throws CliError usage */
export async function checkInput(file: string): Promise<void> {
  if (file === '-') return;
  try {
    await access(file, constants.R_OK);
    // Opening a directory succeeds. Reading it fails later, with an error that does not name it.
    if ((await stat(file)).isDirectory()) throw new Error('it is a directory');
  } catch (error) {
    throw usage(`cannot read ${file}: ${fsErrorReason(error)}`);
  }
}

export function nameOf(file: string): string {
  return file === '-' ? 'stdin' : file;
}
