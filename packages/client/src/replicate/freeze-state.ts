/** Validates that the state of a replicated object (replicated.ts) is JSON, and deep-freezes it. */
import { KvdError } from '@kvd/protocol';

/**
 * Freezes the new parts of a state; parts that are already frozen were validated earlier. Undefined properties are
 * removed, because they would be missing in copies that start from a snapshot, and -0 becomes 0 for the same reason.
 * Parts that are unchanged since `before`, an earlier frozen state, cost almost nothing.
 *
 * @throws KvdError KVD_REJECTED: some part is not JSON
 */
export function freezeState(state: object, before: object = {}): void {
  const fault = faultIn(state, before);
  if (fault !== null) throw new KvdError('KVD_REJECTED', `state${fault}`);
}

/**
 * Validates and freezes a value. Returns the path and type of a part that is not JSON, or null if the value is valid.
 */
function faultIn(value: unknown, before: unknown): string | null {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return null;
  if (typeof value !== 'object') return Number.isFinite(value) ? null : ` is not JSON: ${typeof value}`;
  if (Object.isFrozen(value)) return null;
  const fault = Array.isArray(value)
    ? faultInArray(value, Array.isArray(before) ? before : [])
    : faultInObject(value as Record<string, unknown>, before);
  if (fault === null) Object.freeze(value);
  return fault;
}

// Arrays have a loop of their own, which is several times as fast.
function faultInArray(array: unknown[], before: readonly unknown[]): string | null {
  for (let i = 0; i < array.length; i += 1) {
    const each = array[i];
    if (each === before[i] && typeof each === 'object') continue;
    const fault = faultIn(each, before[i]);
    if (fault !== null) return `.${i}${fault}`;
    if (each === 0) array[i] = 0;
  }
  return null;
}

function faultInObject(object: Record<string, unknown>, before: unknown): string | null {
  const prototype = Object.getPrototypeOf(object) as unknown;
  if (prototype !== null && Object.getPrototypeOf(prototype) !== null)
    return ` is not JSON: ${object.constructor?.name ?? 'object'}`;
  const old = (typeof before === 'object' && before !== null ? before : {}) as Record<string, unknown>;
  for (const name of Object.keys(object)) {
    const each = object[name];
    if (each === undefined) delete object[name];
    else if (each !== old[name] || typeof each !== 'object') {
      const fault = faultIn(each, old[name]);
      if (fault !== null) return `.${name}${fault}`;
      if (each === 0) object[name] = 0;
    }
  }
  return null;
}
