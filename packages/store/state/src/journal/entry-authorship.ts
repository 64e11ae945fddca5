/**
 * Stores the time and author of a journal entry in the entry's own record, so that they last exactly as long as it does.
 * This covers appends and direct puts alike: whoever overwrites an entry becomes its author.
 */
import { keyBytes } from '@kvd/storage';
import { DeleteSet } from '../kv/delete-set.js';
import {
  type Authorship,
  expiresMsOf,
  type KeyRecordChange,
  leaseOf,
  withAuthorship,
} from '../kv/kv-record.js';

const ENTRY_KEY = /^kvd\/(?:journal\/[^/]+|object\/[^/]+\/log)\/\d{16}$/;

/** Returns any change as it is, unless it writes a journal entry. */
export function withEntryAuthorship(
  change: KeyRecordChange | DeleteSet,
  authorship: Authorship,
): KeyRecordChange | DeleteSet {
  if (change instanceof DeleteSet) return change;
  const { key, before, after } = change;
  if (after === null || !ENTRY_KEY.test(key)) return change;
  // Authorship takes the place of these in the record. Only an entry that was put directly can have one.
  if (leaseOf(after) !== 0 || expiresMsOf(after) !== 0) return change;
  return { key, before, after: withAuthorship(keyBytes(key), after, authorship) };
}
