/**
 * Validates that the state of a replicated object (replicated.ts) is JSON, and deep-freezes it. A replicated object is
 * an application-defined state machine with an instance in each process. Its snapshots are JSON, so a state that JSON
 * cannot represent would differ in an instance that starts from a snapshot.
 */
import { KvdError } from '@kvd/protocol';

/**
 * Freezes the new parts of a state; parts that are already frozen were validated earlier. Undefined properties are
 * removed, because they would be missing in instances that start from a snapshot, and -0 becomes 0 for the same reason.
 * Parts that are unchanged since `before`, an earlier frozen state, cost almost nothing.
 *
 * @throws KvdError KVD_REJECTED: some part is not JSON
 */
export function freezeState(state: object, before: object = {}): void {
  const problem = freezeValue(state, before);
  if (problem !== null) throw new KvdError('KVD_REJECTED', `state${problem}`);
}

/**
 * Validates and freezes a value. Returns the path and type of a part that is not JSON, or null if the value is valid.
 */
function freezeValue(value: unknown, before: unknown): string | null {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return null;
  if (typeof value !== 'object') return Number.isFinite(value) ? null : ` is not JSON: ${typeof value}`;
  if (Object.isFrozen(value)) return null;
  const problem = Array.isArray(value)
    ? freezeArray(value, Array.isArray(before) ? before : [])
    : freezeObject(value as Record<string, unknown>, before);
  if (problem === null) Object.freeze(value);
  return problem;
}

// Arrays have a loop of their own, which is several times as fast.
function freezeArray(array: unknown[], before: readonly unknown[]): string | null {
  for (let i = 0; i < array.length; i += 1) {
    const each = array[i];
    if (each === before[i] && typeof each === 'object') continue;
    const problem = freezeValue(each, before[i]);
    if (problem !== null) return `.${i}${problem}`;
    // Turns -0 into 0.
    if (each === 0) array[i] = 0;
  }
  return null;
}

function freezeObject(object: Record<string, unknown>, before: unknown): string | null {
  const prototype = Object.getPrototypeOf(object) as unknown;
  // Only plain objects are allowed, not instances of classes such as Date or Map.
  if (prototype !== null && Object.getPrototypeOf(prototype) !== null)
    return ` is not JSON: ${object.constructor?.name ?? 'object'}`;
  const old = (typeof before === 'object' && before !== null ? before : {}) as Record<string, unknown>;
  for (const name of Object.keys(object)) {
    const each = object[name];
    if (each === undefined) delete object[name];
    else if (each !== old[name] || typeof each !== 'object') {
      const problem = freezeValue(each, old[name]);
      if (problem !== null) return `.${name}${problem}`;
      // Turns -0 into 0.
      if (each === 0) object[name] = 0;
    }
  }
  return null;
}
