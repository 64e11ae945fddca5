/**
 * Decides at a start whether a machine with its own storage must repeat commands, to emit their events again.
 *
 * Rule E5: a machine that emits events, and has a command of which the journal knows nothing, is restored from a snapshot.
 * Why needed: it commits before the library has the events, and the crash may have hit all replicas that have applied the command.
 * Why safe: that is done only if this replica's log has all of the machine's commands.
 */
import { readSlots } from '../requests.js';
import { Metadata } from '../metadata/metadata.js';
import { blocksIn, metadataIn } from '../snapshots/snapshot-file.js';
import type { StateParts } from '../snapshots/state-parts.js';
import { createNumberer } from './offline-applier.js';

/** Called before the snapshot is loaded. */
export function recoverOutbox({ driver, journal }: StateParts): void {
  const { through, pending } = journal.recovered.outbox;
  const { outbox, index } = driver;
  if (!driver.hasOwnStorage || driver.isRestoring) return;
  outbox.reset(
    index,
    pending.splice(0).filter((command) => command.index <= index),
  );
  outbox.isUsed = through !== null;
  outbox.isIncomplete = through !== null && through < index;
}

/** Whether a replay would reach the machine's last command. Null if the log cannot be read that far. */
export async function logReachesMachine(state: StateParts): Promise<boolean | null> {
  const { driver, snapshots, ports, options } = state;
  const { log, files } = ports;
  const { latest } = snapshots;
  try {
    const metadata = latest ? (await metadataIn(blocksIn(files, latest.name))).metadata : new Metadata();
    const { head } = metadata;
    const apply = createNumberer(metadata, options);
    const { chosenThrough } = log.recovered;
    while (head.index < driver.index && head.slot < chosenThrough) {
      const first = head.slot + 1;
      const page = await readSlots(log, first, chosenThrough);
      if (page[0]?.slot !== first) return null;
      for (const entry of page) if (entry.slot === head.slot + 1) apply(entry);
    }
    return head.index >= driver.index;
  } catch {
    return null;
  }
}
