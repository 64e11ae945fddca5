/** The schemas of entries, events and write results, which several groups of operations share (json.ts in @kvd/store-protocol). */
import { EXPIRES_MS_MAX, KEY_TTL_MS_MAX } from '@kvd/store-protocol';
import { bytes, component, enumOf, integer, object, type Schema, string } from '../json-schema.js';
import { json } from '../content.js';

export function leaseId(description: string): Schema<string> {
  return { ...string(description), pattern: '^[1-9][0-9]*$' };
}

export const KEY = bytes('key', 'The key.');
export const VALUE = bytes('value', 'The value.');
export const LEASE = { lease: leaseId('The lease to which the key is attached.') };
export const EXPIRY = {
  expiresMs: integer('When the key expires, in ms since 1970. Absent for a key without a TTL.'),
};
/** The two ways in which a put can make a key expire. */
export const PUT_EXPIRY = {
  ttlMs: integer('Expire the key after this many ms. Cannot be combined with a lease.', 1, KEY_TTL_MS_MAX),
  expiresMs: integer('Instead of a TTL: expire the key at this time, in ms since 1970.', 1, EXPIRES_MS_MAX),
};
export const KEY_METADATA = {
  createRevision: integer('The revision that created the key.'),
  modRevision: integer('The revision that last changed the key.'),
  version: integer('How often the key has been written since it was created.'),
};

export const ENTRY = component(
  'Entry',
  'A key with its value and metadata.',
  object(KEY_METADATA, { ...KEY, ...VALUE, ...LEASE, ...EXPIRY }),
);

export const EVENT_TYPE = { type: enumOf(['put', 'delete']) };
export const EVENT_DETAILS = { ...KEY, ...VALUE, ...KEY_METADATA, ...LEASE, ...EXPIRY, previous: ENTRY };
export const EVENT = component(
  'Event',
  'A change to a key. A `delete` has only the key, `modRevision` and possibly the `previous` entry.',
  { ...object(EVENT_TYPE, EVENT_DETAILS), required: ['type', 'modRevision'] },
);

export const WRITE_REVISION = integer('The revision of the write, or the current one if it changed nothing.');

export const STATUS_OK = component('Ok', 'The request succeeded.', object({ status: enumOf(['ok']) }));
export const OK = { 200: json('The request succeeded.', STATUS_OK) };

export const PAXOS_ROLE = component(
  'PaxosRole',
  'A role of a replica.',
  enumOf(['acceptor', 'learner', 'proposer']),
);
export const MEMBER_ROLE = component(
  'MemberRole',
  'A voter votes and may lead. A witness votes but stores no keys. A learner stores keys but does not vote.',
  enumOf(['voter', 'learner', 'witness']),
);
