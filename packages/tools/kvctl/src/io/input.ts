/** Reads files or stdin (`-`), whole or line by line. Every read has a limit. */
import { TextNormalizer, readPlainText, TextError } from '@kvd/protocol';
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
 * Reads a whole text file, and normalizes its encoding and line endings.
 *
 * @throws CliError as readAll() does, and with exit code 4 (refused) if the file is not text
 */
export async function readText(file: string, bytesMax: number): Promise<string> {
  const bytes = await readAll(file, bytesMax);
  try {
    return readPlainText(bytes);
  } catch (error) {
    throw toCliError(file, error);
  }
}

/**
 * Streams a text file in chunks. `normalizer` converts them to UTF-8 with LF line endings and no byte-order mark, but
 * does not check that they are valid UTF-8. `onBytes` gets the size of each chunk read, for progress bars.
 */
export async function* openText(
  file: string,
  onBytes: (bytes: number) => void = () => undefined,
  normalizer = new TextNormalizer(),
): AsyncGenerator<Buffer> {
  const input = await openInput(file);
  try {
    yield* convert(input, normalizer, onBytes);
  } catch (error) {
    throw toCliError(file, error);
  }
}

/** Passes chunks of text through a TextNormalizer. */
export async function* convert(
  input: AsyncIterable<Buffer>,
  normalizer = new TextNormalizer(),
  onBytes: (bytes: number) => void = () => undefined,
): AsyncGenerator<Buffer> {
  for await (const chunk of input) {
    onBytes(chunk.length);
    const normalized = normalizer.push(chunk);
    if (normalized.length > 0) yield normalized;
  }
  const finalBytes = normalizer.end();
  if (finalBytes.length > 0) yield finalBytes;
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

/** A line of input, without its line end. */
export interface InputLine {
  /** Counted from 1. */
  readonly line: number;
  readonly bytes: Buffer;
}

/** Splits a stream into lines. Line length is limited, because a file without line breaks would exhaust memory. */
export async function* readLines(
  input: AsyncIterable<Buffer>,
  lineBytesMax: number,
): AsyncGenerator<InputLine> {
  // The pieces of the current line, whose line feed (byte 10) has not been read yet.
  let pendingPieces: Buffer[] = [];
  let pendingBytes = 0;
  let line = 0;
  for await (const chunk of input) {
    let start = 0;
    for (let end = chunk.indexOf(10); end >= 0; end = chunk.indexOf(10, start)) {
      pendingPieces.push(chunk.subarray(start, end));
      yield { line: ++line, bytes: stripCarriageReturn(Buffer.concat(pendingPieces)) };
      pendingPieces = [];
      pendingBytes = 0;
      start = end + 1;
    }
    pendingPieces.push(chunk.subarray(start));
    pendingBytes += chunk.length - start;
    if (pendingBytes > lineBytesMax)
      throw refused(`line ${line + 1}: longer than the ${lineBytesMax} bytes allowed`);
  }
  if (pendingBytes > 0) yield { line: ++line, bytes: stripCarriageReturn(Buffer.concat(pendingPieces)) };
}

export function nameOf(file: string): string {
  return file === '-' ? 'stdin' : file;
}

function stripCarriageReturn(line: Buffer): Buffer {
  return line.at(-1) === 13 ? line.subarray(0, -1) : line;
}
