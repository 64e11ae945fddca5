/** Drafts: edits that have not been saved. They are restored when the user returns to the key. */
import type { Bytes } from '../api/bytes.js';
import type { Writer } from '../api/writer.js';
import type { Entry } from './entry.js';

export interface Draft {
  readonly text: string;
  readonly reason: string;
  /** The version of the key when editing began. Only this version may be overwritten. */
  readonly baseEntry: Entry | null;
  /** Knows the attempts to save this draft whose outcome is unknown. */
  readonly writer: Writer;
}

const drafts = new Map<Bytes, Draft>();

const confirmUnload = (event: BeforeUnloadEvent): void => event.preventDefault();

export function draftOf(key: Bytes): Draft | undefined {
  return drafts.get(key);
}

/**
 * Stores a draft, or discards it if `draft` is null. While any draft exists, the browser asks for confirmation before
 * leaving the page.
 */
export function saveDraft(key: Bytes, draft: Draft | null): void {
  if (draft === null) drafts.delete(key);
  else drafts.set(key, draft);
  removeEventListener('beforeunload', confirmUnload);
  if (drafts.size > 0) addEventListener('beforeunload', confirmUnload);
}

export function discardAllDrafts(): void {
  for (const key of drafts.keys()) saveDraft(key, null);
}
