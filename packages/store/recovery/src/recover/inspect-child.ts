/**
 * The steps of a disaster recovery that read possibly damaged files: copying a surviving replica's data directory, and
 * salvaging the log or the state of that copy. Each step runs inspect-main.ts in a child process. If the disk is
 * unresponsive, the step is retried until the disk responds. LevelDB may crash the child on a corrupt table, in which
 * case its output so far is used. If anything else terminates the child, it is restarted.
 */
import type { SlotEntry, Slot } from '@kvd/paxos';
import { decodeConfigurations, decodeSlotEntry } from '@kvd/log-core';
import { setTimeout } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { asStoreError, type SalvagedLog } from '@kvd/storage';
import { type DiskWaitOptions, runReaderProcess } from '@kvd/data-directory';
import { RecoverError, type RecoverErrorKind } from './recover-error.js';

/** The compiled file, even when this module runs from source. */
const INSPECT_MAIN_PATH = fileURLToPath(new URL('../../dist/recover/inspect-main.js', import.meta.url));
/** Heartbeat interval: a working child prints a line at least this often. */
export const INSPECT_HEARTBEAT_MS = 5_000;
const INACTIVITY_TIMEOUT_MS = 60_000;
const RETRY_DELAY_MS = 2_000;

/** A line that the child prints. Bytes are base64. */
export interface InspectMessage {
  /** The path that the child is currently reading. */
  readonly at?: string;
  /** The child could not write its result. */
  readonly failure?: string;
  /** The copy is complete. */
  readonly copied?: true;
  /** The directory cannot be copied. `away`: its disk is unresponsive. */
  readonly refused?: { readonly kind: RecoverErrorKind | 'away'; readonly message: string };
  /** One encoded log entry that was salvaged. */
  readonly entry?: string;
  /** The salvaged log's metadata, printed after its last entry. */
  readonly log?: Omit<SalvagedLog, 'configurations'> & { readonly configurations: string };
}

/** Copies the data directory to `target` (private-copy.ts). @throws RecoverError */
export async function copyInChild(
  directory: string,
  target: string,
  waitOptions: DiskWaitOptions,
): Promise<void> {
  for (;;) {
    const messages = await runChild([target, 'copy', directory], waitOptions);
    const refused = messages.find((childMessage) => childMessage.refused !== undefined)?.refused;
    if (messages.some(({ copied }) => copied)) return;
    if (refused === undefined)
      throw new RecoverError('io', `${directory} cannot be copied: the child process crashed`);
    if (refused.kind !== 'away') throw new RecoverError(refused.kind, refused.message);
    waitOptions.onWait?.(refused.message);
    await setTimeout(RETRY_DELAY_MS, undefined, { signal: waitOptions.signal });
  }
}

/** Salvages what is still readable in the copy's log, starting at `fromSlot`. */
export async function salvageCopy(
  copy: string,
  fromSlot: Slot,
  waitOptions: DiskWaitOptions,
): Promise<SalvagedLog & { readonly accepted: readonly SlotEntry[] }> {
  const messages = await runChild([copy, 'salvage', String(fromSlot)], waitOptions);
  const accepted = messages.flatMap(({ entry }) =>
    entry === undefined ? [] : [decodeSlotEntry(Buffer.from(entry, 'base64'))],
  );
  const log = messages.find((childMessage) => childMessage.log !== undefined)?.log;
  if (log === undefined)
    return { identity: null, promised: null, chosenThrough: 0, configurations: [], accepted };
  const configurations = decodeConfigurations(Buffer.from(log.configurations, 'base64'));
  return { ...log, configurations, accepted };
}

/**
 * Copies the undamaged records of the copy's state into a database in `target` (extract-records.ts).
 * @throws StoreError `target` cannot be written
 */
export async function extractFromCopy(
  copy: string,
  target: string,
  waitOptions: DiskWaitOptions,
): Promise<void> {
  for (const end of ['first', 'last']) {
    // The task `sift` extracts the intact records, scanning from the given end.
    const messages = await runChild([copy, 'sift', target, end], waitOptions);
    const failed = messages.find(({ failure }) => failure !== undefined);
    if (failed !== undefined) throw asStoreError(new Error(failed.failure));
  }
}

async function runChild(
  childArgs: readonly string[],
  waitOptions: DiskWaitOptions,
): Promise<readonly InspectMessage[]> {
  for (;;) {
    const messages: InspectMessage[] = [];
    const readerOptions = {
      ...waitOptions,
      args: [INSPECT_MAIN_PATH, ...childArgs],
      inactivityTimeoutMs: INACTIVITY_TIMEOUT_MS,
    };
    const { type, reason } = await runReaderProcess({
      ...readerOptions,
      onLine: (line) => messages.push(line),
    });
    // `stopped`: the child neither finished nor crashed by itself. For example, it was killed or ran out of resources.
    if (type !== 'stopped') return messages;
    waitOptions.onWait?.(`a process that reads the copies ended early (${reason})`);
    await setTimeout(RETRY_DELAY_MS, undefined, { signal: waitOptions.signal });
  }
}
