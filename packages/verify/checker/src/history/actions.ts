/**
 * Lets the history checker treat transactions and single operations alike. As in etcd, a transaction has compares and
 * two branches, `success` and `failure`, each a list of actions (get, put, delete, …). Any other operation is treated
 * as one branch with one action. The functions here say which branches a recorded operation may have taken, what each
 * action returned, and what it wrote.
 *
 * An operation's outcome is `ok` (acknowledged), `fail` (definitely not executed) or `unknown`.
 */
import type { ResponseFields, OperationRequest, Operation, Value } from './operation.js';

/** An action and the result returned to the client, or {} if there was none. */
export interface ActionWithResult {
  readonly action: Exclude<OperationRequest, { op: 'txn' }>;
  readonly result: ResponseFields;
}

export interface Branch {
  /** True when the compares held. */
  readonly succeeded: boolean;
  readonly actions: readonly ActionWithResult[];
}

/** Returns the branch that an acknowledged operation took, or all its branches if it was not acknowledged. */
export function branchesOf(operation: Operation): readonly Branch[] {
  const isKnown = operation.outcome === 'ok';
  if (operation.op !== 'txn') {
    return [{ succeeded: true, actions: [{ action: operation, result: isKnown ? operation : {} }] }];
  }
  return (isKnown ? [operation.succeeded === true] : [true, false]).map((succeeded) => ({
    succeeded,
    actions: (succeeded ? operation.success : operation.failure).map((action, i) => {
      return { action, result: (isKnown && operation.results?.[i]) || {} };
    }),
  }));
}

/** Returns the actions that were executed, or may have been. */
export function actionsOf(operation: Operation): readonly ActionWithResult[] {
  if (operation.outcome === 'fail') return [];
  const [first, second] = branchesOf(operation) as [Branch, Branch?];
  return second === undefined ? first.actions : [...first.actions, ...second.actions];
}

/**
 * Returns false if the action definitely changed nothing. Deleting an absent key changes nothing and consumes no
 * revision. Putting the value that is already there does consume one.
 */
export function mayChange({ action, result }: ActionWithResult): boolean {
  // A cas from null to null (absent to absent) changes nothing, even if it succeeds.
  if (action.op === 'cas') return result.swapped !== false && (action.expected ?? action.value) !== null;
  return action.op !== 'get' && action.op !== 'scan' && result.deleted !== 0;
}

/** Returns the value of the key after a write: null for a deletion, undefined if it depends on the previous value. */
export function resultingValue({ action, result }: ActionWithResult): Value | undefined {
  if (action.op === 'put' || action.op === 'cas') return action.value;
  if (action.op === 'add') return result.value ?? undefined;
  return action.op === 'append' ? undefined : null;
}

/** True if the operation was acknowledged and, according to its response, changed something. */
export function hasChanged(operation: Operation): boolean {
  return operation.outcome === 'ok' && actionsOf(operation).some(mayChange);
}

/** Returns the revision assigned to an operation's change. */
export function assignedRevision(operation: Operation): number | undefined {
  return 'revision' in operation && hasChanged(operation) ? operation.revision : undefined;
}

/** Returns every key that appears in an operation's request or response. */
export function namedKeys(operation: Operation & ResponseFields): readonly string[] {
  if ('key' in operation) return [operation.key];
  const requested =
    operation.op === 'txn' ? [...operation.compares, ...operation.success, ...operation.failure] : [];
  const found = (operation.results ?? [operation]).flatMap(({ entries = [] }) => entries);
  return [...requested, ...found].filter((part) => 'key' in part).map(({ key }) => key);
}
