/** `kvctl snapshot` for a backup of kvd/log. */
import { inspectLog, restoreLog } from '@kvd/log-library';
import { BACKUP_MAGIC } from '@kvd/machine';
import { EXIT, type ExitCode, unavailable } from '../errors.js';
import { openInput } from '../io/input.js';
import type { Output } from '../io/output.js';
import { stopwatch } from '../io/progress.js';
import { refuse, refuseStoreOptions, type StoreOptions } from './refusals.js';
import { inspectionText } from './text.js';

export interface OpenedBackup {
  /** False for the store's backups, and for anything else. */
  readonly isOfLog: boolean;
  readonly bytes: AsyncIterable<Buffer>;
}

/** Opens the file only once, because it may be a pipe. @throws CliError usage */
export async function openBackup(file: string): Promise<OpenedBackup> {
  return identifyBackup((await openInput(file))[Symbol.asyncIterator]());
}

/** Reads as far as is needed to tell the service. The result has all bytes. */
export async function identifyBackup(rest: AsyncIterableIterator<Buffer>): Promise<OpenedBackup> {
  let start: Buffer = Buffer.of();
  while (start.length < BACKUP_MAGIC.length) {
    const next = await rest.next();
    if (next.done === true) break;
    start = Buffer.concat([start, next.value]);
  }
  async function* bytes(): AsyncGenerator<Buffer> {
    try {
      yield start;
      yield* rest;
    } finally {
      await rest.return?.();
    }
  }
  return { isOfLog: start.subarray(0, BACKUP_MAGIC.length).equals(BACKUP_MAGIC), bytes: bytes() };
}

/** Verifies a backup while `write` stores it. Returns what `snapshot save` prints. @throws CliError unavailable */
export async function saveBackup(
  address: string,
  backup: AsyncIterable<Buffer>,
  write: (bytes: Buffer) => Promise<void>,
): Promise<{ readonly fields: object; readonly summary: string }> {
  let bytes = 0;
  // inspectLog() would report a failure of the connection or of the file as one of its own.
  const failures: unknown[] = [];
  async function* written(): AsyncGenerator<Uint8Array> {
    try {
      for await (const chunk of backup) {
        await write(chunk);
        bytes += chunk.length;
        yield chunk;
      }
    } catch (error) {
      failures.push(error);
    }
  }
  const found = await inspectLog({ backup: written() }).finally(() => {
    if (failures.length > 0) throw failures[0];
  });
  if (found.damage.length > 0) throw unavailable(`${address}: ${found.damage.join('; ')}`);
  return {
    fields: { whole: true, bytes, ...found },
    summary: `saved the state at index ${found.index}, ${bytes} bytes`,
  };
}

export async function printBackupStatus(
  out: Output,
  file: string,
  backup: AsyncIterable<Uint8Array>,
  args: StoreOptions,
): Promise<ExitCode> {
  refuseStoreOptions(args);
  let bytes = 0;
  async function* counted(): AsyncGenerator<Uint8Array> {
    for await (const chunk of backup) {
      bytes += chunk.length;
      yield chunk;
    }
  }
  const found = await inspectLog({ backup: counted() }).catch(refuse);
  const [message] = found.damage;
  const verdict = message === undefined ? { whole: true, bytes } : { whole: false, kind: 'damaged', message };
  await out.result({ file, ...verdict, ...found }, inspectionText(found));
  return verdict.whole ? EXIT.done : EXIT.negative;
}

export async function restoreBackup(
  out: Output,
  from: AsyncIterable<Uint8Array>,
  { data, id = 1 }: { readonly data: string; readonly id: number | undefined },
  args: StoreOptions,
): Promise<void> {
  refuseStoreOptions(args);
  const elapsed = stopwatch();
  const { index } = await restoreLog({ from, data, id }).catch(refuse);
  const [ms, time] = elapsed();
  await out.result(
    { index, directories: [{ id, path: data }], ms },
    `restored the state at index ${index} in ${time}\nopen ${data} as replica ${id}, without peers and join`,
  );
}
