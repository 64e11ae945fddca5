/**
 * The files that the store adds to an archive (archive-directory.ts in @kvd/archive) for its erasures:
 *
 *     base-SLOT.redacted           what a purge keeps of a base backup (effects-format.ts)
 *     log-FIRST-LAST.redacted      what a purge keeps of the log: the effects of these slots
 *     erasures.redacted            the erasures that the redacted files have placeholders for (redactor.ts)
 *     scratch/                     a copy of the state, only during a purge
 *     purge.json                   which erasures have been purged, and which have not (../purge-record.ts)
 */
import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { type ArchiveDirectory, baseName, type Extensions, type Listing, segmentName } from '@kvd/archive';
import type { Slot } from '@kvd/paxos';

const REDACTED: Extensions = { base: 'redacted', segment: 'redacted' };
const SCRATCH = 'scratch';
const OWNER_ONLY = 0o700;

export const redactedBaseName = (slot: Slot): string => baseName(slot, REDACTED);
export const redactedSegmentName = (first: Slot, last: Slot): string => segmentName(first, last, REDACTED);
export const isRedacted = ({ name }: { readonly name: string }): boolean => name.endsWith('.redacted');

/** The files that a purge has written. */
export function listRedacted(directory: ArchiveDirectory): Promise<Listing> {
  return directory.list(REDACTED);
}

/** Runs `work` with an empty directory. It is inside the archive, so that erased values reach no other volume. */
export async function withScratch(
  directory: ArchiveDirectory,
  work: (path: string) => Promise<void>,
): Promise<void> {
  const path = join(directory.path, SCRATCH);
  await removeScratch(directory);
  await mkdir(path, { mode: OWNER_ONLY });
  try {
    await work(path);
  } finally {
    await removeScratch(directory);
  }
}

export function removeScratch(directory: ArchiveDirectory): Promise<void> {
  return rm(join(directory.path, SCRATCH), { recursive: true, force: true });
}
