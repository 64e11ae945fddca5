/**
 * Derives the identity of a child job from its parent's call, and that of a job which a handler adds in a transaction. No I/O.
 *
 * Rule J19: a call that is repeated after a restore adds a child with the same id and the same idempotency keys. One that a retry has
 *   reopened in order to replace its child does not.
 * Why: other systems remember the keys that the lost child has shown them, and a restore does not take them back.
 * Persists: the seed of the keys, in the child's field `addedMs`, which the workers of every release hash. It is a fraction, so no
 *   client takes it for a time. The parent's call record `kvd:calls/generation` counts those retries.
 */
import { createHash } from 'node:crypto';
import type { WaitTarget } from '@kvd/store-protocol';
import { keySeedOf } from './job-record.js';
import { asNonNegativeInteger, parseJsonFields } from './records.js';

export interface ChildIdentity {
  /** The id of a child whose call has given it none. */
  readonly id: string;
  /** A JSON number. */
  readonly keySeed: string;
}

/** `parentRecord` and `generationRecord` are the values of those keys of the parent. */
export function childIdentityOf(
  { queue, id, name }: WaitTarget,
  parentRecord: Uint8Array | null,
  generationRecord: Uint8Array | null,
): ChildIdentity {
  return identityFrom(
    JSON.stringify([queue, id, keySeedOf(parentRecord), name, generationOf(generationRecord)]),
  );
}

/** `call` is any text that names one addition of a job. */
export function identityFrom(call: string): ChildIdentity {
  const hash = createHash('sha256').update(call).digest('hex');
  // A double holds 15 digits exactly. The seed only has to tell apart the jobs that have had one id.
  const digits = String(Number.parseInt(hash.slice(0, 12), 16)).padStart(15, '0');
  return { id: `auto-${hash.slice(12, 36)}`, keySeed: `0.${digits}` };
}

/** The next value of the call record. It has the form of a withdrawn wait. */
export function nextGenerationValue(record: Uint8Array | null): Buffer {
  return Buffer.from(JSON.stringify({ withdrawn: { sinceMs: 0 }, generation: generationOf(record) + 1 }));
}

function generationOf(record: Uint8Array | null): number {
  return asNonNegativeInteger(parseJsonFields(record)['generation']) ?? 0;
}
