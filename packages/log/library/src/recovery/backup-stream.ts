/** Checks the option that has the bytes of a backup, and takes care of a Node.js stream that is given for it. */
import { Readable } from 'node:stream';
import { isUint8Array } from 'node:util/types';
import { KvdError } from '@kvd/protocol';

/** @throws KvdError KVD_BAD_REQUEST */
export function checkChunks(name: string, chunks: unknown): void {
  const isObject = typeof chunks === 'object' && chunks !== null && !isUint8Array(chunks);
  if (isObject && (Symbol.asyncIterator in chunks || Symbol.iterator in chunks)) return;
  throw new KvdError(
    'KVD_BAD_REQUEST',
    `${name} must be a stream or an iterable of bytes, such as fs.createReadStream(file)`,
  );
}

/** If `chunks` is a stream, it is destroyed when `work` fails. */
export async function withBackupStream<T>(chunks: unknown, work: () => Promise<T>): Promise<T> {
  const stream = chunks instanceof Readable ? chunks : null;
  // A stream may fail before it is read, which would end the process. Its iterator reports the error later.
  stream?.on('error', () => undefined);
  try {
    return await work();
  } catch (error) {
    stream?.destroy();
    throw error;
  }
}
