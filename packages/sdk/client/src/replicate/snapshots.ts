/**
 * Stores the snapshots of a replicated object (an application-defined state machine; replicated.ts) as keys. A snapshot
 * may have any size, so it is split into parts: values of at most PART_BYTES. A separate key, the manifest,
 * points to the current snapshot.
 */
import type { OperationOptions } from '../options.js';
import type { ClientContext } from '../client-context.js';
import type { SnapshotManifest, ObjectKeys } from './object-keys.js';

const PART_BYTES = 512 * 1024;
const PART_DIGITS = 6;

/** Writes the parts of a snapshot. They take effect once the manifest points to them. */
export async function writeSnapshot(
  { writes }: ClientContext,
  keys: ObjectKeys,
  id: string,
  text: string,
  options: OperationOptions,
): Promise<Pick<SnapshotManifest, 'parts' | 'bytes'>> {
  const bytes = Buffer.from(text);
  let parts = 0;
  for (let at = 0; at < bytes.length; at += PART_BYTES) {
    const key = `${keys.snapshots}${id}/${String(parts).padStart(PART_DIGITS, '0')}`;
    await writes.put(key, bytes.subarray(at, at + PART_BYTES), options);
    parts += 1;
  }
  return { parts, bytes: bytes.length };
}

/** Returns null if a newer snapshot has replaced this one in the meantime. */
export async function readSnapshot(
  { reads }: ClientContext,
  keys: ObjectKeys,
  manifest: SnapshotManifest,
  options: OperationOptions,
): Promise<string | null> {
  const prefix = `${keys.snapshots}${manifest.id}/`;
  const { entries: found } = await reads.all({ prefix, consistency: 'linearizable' }, options);
  const bytes = Buffer.concat(found.map(({ value }) => value));
  return found.length === manifest.parts && bytes.length === manifest.bytes ? bytes.toString() : null;
}

/** Deletes all snapshots older than the one with the id `before`, or just the snapshot with the id `only`. */
export async function deleteSnapshots(
  { writes }: ClientContext,
  keys: ObjectKeys,
  which: { readonly before: string } | { readonly only: string },
): Promise<void> {
  const range =
    'only' in which
      ? { prefix: `${keys.snapshots}${which.only}/` }
      : { from: keys.snapshots, to: keys.snapshots + which.before };
  await writes.deleteRange(range, { inParts: true });
}
