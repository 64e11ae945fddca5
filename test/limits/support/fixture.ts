/** The replica on which all cases run, and what several of them need. */
import { type Command, NO_ORIGIN } from '@kvd/store-protocol';
import t from 'tap';
import { capacity, type Case, times } from './cases.js';
import { keyAt, Replica, startState } from './subjects.js';

export const PATIENT = { timeoutMs: 300_000 };
export const INVALID = /^KVD_(BAD_REQUEST|TOO_LARGE)/;
export const STATE = 'packages/store/state/test';
export const origin = NO_ORIGIN;

export const replica = await Replica.start(t);
export const { kv } = replica;

export const bytes = (text: string): Buffer => Buffer.from(text);
export const base64 = (text: string): string => bytes(text).toString('base64');

export const nestedValue = (levels: number): unknown =>
  times(levels, () => 0).reduce<unknown>((inner) => [inner], 1);

/** A range of `count` empty keys, or of all that are seeded. */
export async function smallKeys(count: number, prefix = 'small', seeded = 60_000) {
  await replica.seed(prefix, seeded);
  return { from: bytes(keyAt(prefix, 0)), to: bytes(keyAt(prefix, count)) };
}

/** A range of `count` values of a million bytes. */
export const LARGE_KEYS = 140;
export const MEGABYTE = 'x'.repeat(1e6);
export async function largeKeys(count: number, prefix = 'large', seeded = LARGE_KEYS) {
  await replica.seed(prefix, seeded, MEGABYTE);
  return { from: keyAt(prefix, 0), to: keyAt(prefix, count) };
}

export const etcdGets = (count: number, key = 'a'): object[] =>
  times(count, () => ({ request_range: { key: base64(key) } }));

export const applyAlone = async (command: Command): Promise<void> => (await startState()).apply(command);

/** The capacity of the state machine for what a command adds. */
export const stateCapacity = (
  limit: number,
  refusal: RegExp,
  add: (number: number) => Command,
  ...setup: Command[]
): Case =>
  capacity(limit, refusal, async () => {
    const { apply } = await startState();
    for (const command of setup) await apply(command);
    return (numbers) => apply(...numbers.map(add));
  });
