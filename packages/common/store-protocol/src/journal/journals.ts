/**
 * The key layout of journals, the append-only logs that applications keep in the cluster. Entry 7 of the journal
 * `orders` is the value of the key `kvd/journal/orders/0000000000000007`, so key order is entry order.
 *
 * Job queues share the rules for names and for numbers in keys, so those parts of this file cover queues too.
 *
 * Errors raised here while a command is decoded can become its result, which is replicated state. All releases must
 * agree on those messages byte for byte, including the field names in them, so they must not be reworded.
 */
import { codec, type Codec, KvdError } from '@kvd/protocol';
import { supports } from '../capabilities.js';
import { JOURNAL_NAME_BYTES_MAX } from '../limits.js';

/** The name of a journal or a queue in a command. */
export function nameCodec(what: 'journal' | 'queue'): Codec<string> {
  return codec(
    (out, name) => {
      checkName(what, name);
      out.str(name, JOURNAL_NAME_BYTES_MAX);
    },
    (reader) => {
      const name = reader.readStr(`name of a ${what}`, JOURNAL_NAME_BYTES_MAX);
      checkName(what, name);
      return name;
    },
  );
}

export const journalName: Codec<string> = nameCodec('journal');

/** All journals are below this prefix. */
export const JOURNALS_PREFIX = 'kvd/journal/';
/**
 * The name prefix of journals that belong to replicated objects (an application's own state machines, whose commands
 * kvd stores). Such a journal is stored among the object's keys: the command log of the object `bank` is the journal
 * `object/bank`, under `kvd/object/bank/log/`.
 */
const OBJECT_NAME_PREFIX = 'object/';
/** Digits of a number in a key: enough for 2^53 - 1. */
const NUMBER_DIGITS = 16;

/**
 * The retention policy of a journal: an entry is kept if either bound covers it. A bound of 0 does not apply; if both
 * are 0, everything is kept.
 */
export interface JournalRetention {
  /** The number of latest entries to keep. */
  readonly keepEntries: number;
  /** How long entries are kept, in ms on the cluster's clock. */
  readonly keepMs: number;
}

/**
 * Returns the prefix of the journal's keys.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: the name is not a valid journal name
 */
export function journalPrefix(name: string): string {
  checkJournalName(name);
  return name.startsWith(OBJECT_NAME_PREFIX) ? `kvd/${name}/log/` : `${JOURNALS_PREFIX}${name}/`;
}

/** Zero-pads a number so that text order is numeric order. Used in the keys of journals and of queues. */
export function sortableDigits(index: number | bigint): string {
  return String(index).padStart(NUMBER_DIGITS, '0');
}

/** Returns the index of the entry with this key, or null if the key is not that of an entry. */
export function journalIndex(prefix: string, key: string): number | null {
  const digits = key.slice(prefix.length);
  if (!key.startsWith(prefix) || !/^\d{16}$/.test(digits)) return null;
  const index = Number(digits);
  return index > 0 && Number.isSafeInteger(index) ? index : null;
}

/**
 * The key of a journal entry: `kvd/journal/NAME/INDEX` or `kvd/object/NAME/log/INDEX`. Groups: prefix, journal name,
 * `object/NAME`, index. Here and in QUEUE_POSITION, the first of the 16 digits must be 0. A higher number was not
 * assigned by the state machine, and counting on from it could exceed 2^53 - 1.
 */
const ENTRY = /^(kvd\/(?:journal\/([^/]+)|(object\/[^/]+)\/log)\/)0(\d{15})$/;
/**
 * The key that holds a job's position in its queue: `kvd/queue/NAME/ready/NUMBER`, or for a delayed job
 * `kvd/queue/NAME/later/TIME-NUMBER`. A priority may precede NUMBER. Groups: prefix, queue name, priority, number.
 */
const QUEUE_POSITION = /^(kvd\/queue\/([^/]+)\/)(?:ready\/|later\/\d{16}-)([+:]\d{6}-)?0(\d{15})$/;

/**
 * The state machine numbers the entries of each journal and the jobs of each queue. If `key` has the form of such a
 * numbered key, returns the number and the key prefix of its journal or queue. Otherwise returns null. Keys with a
 * priority count only in clusters with capability `jobs`.
 */
export function numberInKey(
  key: string,
  clusterVersion: number,
): { readonly prefix: string; readonly number: number } | null {
  const [, entryPrefix = '', plainJournal, objectJournal, entryIndex] = ENTRY.exec(key) ?? [];
  if (entryIndex !== undefined) {
    const journal = plainJournal ?? objectJournal ?? '';
    return isName('journal', journal) ? { prefix: entryPrefix, number: Number(entryIndex) } : null;
  }
  const [, queuePrefix = '', queue = '', priority, jobNumber] = QUEUE_POSITION.exec(key) ?? [];
  if (jobNumber === undefined) return null;
  const isFormSupported = priority === undefined || supports(clusterVersion, 'jobs');
  return isFormSupported && isName('queue', queue)
    ? { prefix: queuePrefix, number: Number(jobNumber) }
    : null;
}

/** Whether this is a valid journal or queue name. Keys written by hand may contain any name. */
function isName(what: 'journal' | 'queue', name: string): boolean {
  try {
    checkName(what, name);
    return true;
  } catch {
    return false;
  }
}

/** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE */
export function checkJournalName(name: string): void {
  checkName('journal', name);
}

/** The names that were validated last, because the next operation is usually on the same journal or queue. */
const lastValidName = { journal: '', queue: '' };

/** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE */
export function checkName(what: 'journal' | 'queue', name: string): void {
  if (name !== '' && name === lastValidName[what]) return;
  const bad = (reason: string): KvdError =>
    new KvdError('KVD_BAD_REQUEST', `the name of a ${what} ${reason}`);
  if (typeof name !== 'string' || name === '') throw bad('is text with at least one character');
  // With a slash, the keys of one journal could fall among those of another.
  const baseName =
    what === 'journal' && name.startsWith(OBJECT_NAME_PREFIX) ? name.slice(OBJECT_NAME_PREFIX.length) : name;
  if (baseName === '' || /[/\p{Cc}]/u.test(baseName) || !name.isWellFormed())
    throw bad('has no slash and no control characters');
  if (Buffer.byteLength(name) > JOURNAL_NAME_BYTES_MAX)
    throw new KvdError('KVD_TOO_LARGE', `the name of a ${what} has at most ${JOURNAL_NAME_BYTES_MAX} bytes`);
  lastValidName[what] = name;
}
