/**
 * Turns final reads into operations, so that the search has to explain them too. They come after everything
 * else.
 */
import { most } from '../lists.js';
import type { History, Operation } from './operation.js';

/**
 * Returns the history with its final reads as gets after all operations, one for each value of a key. Their
 * indices are always the same, so a violation can be shown from the history alone. Final reads of the keys in
 * `passedOver` keep their place but demand nothing.
 */
export function withFinalReads(history: History, passedOver?: ReadonlySet<string>): History {
  const { operations, finals = [] } = history;
  const latest = Math.max(
    0,
    most(operations, ({ start, end }) => end ?? start),
  );
  const time = Math.max(latest + 1, nextAbove(latest));
  const gets = new Map<string, Operation>();
  for (const { replica, key, value, line } of finals) {
    const name = JSON.stringify([key, value]);
    if (gets.has(name)) continue;
    const outcome = passedOver?.has(key) ? 'unknown' : 'ok';
    const client = `replica ${replica} in the end`;
    const where = line === undefined ? {} : { line };
    gets.set(name, { client, op: 'get', key, value, start: time, end: time, outcome, ...where });
  }
  return { ...history, operations: [...operations, ...gets.values()], finals: [] };
}

const float = new Float64Array(1);
const bits = new BigInt64Array(float.buffer);

/** The smallest number above `value`: the next time, for events that a clock does not tell apart. */
export function nextAbove(value: number): number {
  if (value === 0) return Number.MIN_VALUE;
  float[0] = value;
  bits[0] = (bits[0] ?? 0n) + (value > 0 ? 1n : -1n);
  return float[0];
}
