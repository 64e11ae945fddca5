/**
 * A final read records the value of a key on one replica after a test run has ended. This file converts final reads
 * into gets that follow all other operations of the history, so that the linearizability search must explain them too.
 */
import { maxOf } from '../lists.js';
import type { History, Operation } from './operation.js';

/**
 * Returns the history with its final reads appended as gets, one for each distinct value of a key. Their indices are
 * deterministic, so a violation can be displayed from the history alone. Final reads of the keys in `skippedKeys` keep
 * their indices but impose no constraint.
 */
export function withFinalReads(history: History, skippedKeys?: ReadonlySet<string>): History {
  const { operations, finals = [] } = history;
  const latest = Math.max(
    0,
    maxOf(operations, ({ start, end }) => end ?? start),
  );
  // For a very large timestamp, adding 1 is lost to rounding.
  const time = Math.max(latest + 1, nextAbove(latest));
  const gets = new Map<string, Operation>();
  for (const { replica, key, value, line } of finals) {
    const name = JSON.stringify([key, value]);
    if (gets.has(name)) continue;
    // A get with an unknown outcome constrains nothing.
    const outcome = skippedKeys?.has(key) ? 'unknown' : 'ok';
    const client = `replica ${replica} in the end`;
    const where = line === undefined ? {} : { line };
    gets.set(name, { client, op: 'get', key, value, start: time, end: time, outcome, ...where });
  }
  return { ...history, operations: [...operations, ...gets.values()], finals: [] };
}

const float = new Float64Array(1);
const bits = new BigInt64Array(float.buffer);

/** Returns the smallest number greater than `value`. Used to order events that have the same clock reading. */
export function nextAbove(value: number): number {
  if (value === 0) return Number.MIN_VALUE;
  // Adjacent floating-point numbers have adjacent bit patterns.
  float[0] = value;
  bits[0] = (bits[0] ?? 0n) + (value > 0 ? 1n : -1n);
  return float[0];
}
