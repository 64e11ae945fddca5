/**
 * What an operation did, for every check: which branches it may have taken, what it was told of each action,
 * and what it wrote. An operation that is no transaction counts as one branch with one action.
 */
import type { Answer, Call, Operation, Value } from './operation.js';

/** An action and what the client was told of it, or {} if nothing. */
export interface ToldAction {
  readonly action: Exclude<Call, { op: 'txn' }>;
  readonly result: Answer;
}

export interface Branch {
  /** True when the compares held. */
  readonly succeeded: boolean;
  readonly actions: readonly ToldAction[];
}

/** The branch that an answered operation took, or else all that it has. */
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

/** The actions that were done, or may have been. */
export function actionsOf(operation: Operation): readonly ToldAction[] {
  if (operation.outcome === 'fail') return [];
  const [first, second] = branchesOf(operation) as [Branch, Branch?];
  return second === undefined ? first.actions : [...first.actions, ...second.actions];
}

/**
 * False when the action certainly changed nothing. Deleting an absent key changes nothing and takes no
 * revision. Putting the value that is already there does take one.
 */
export function mayChange({ action, result }: ToldAction): boolean {
  if (action.op === 'cas') return result.swapped !== false && (action.expected ?? action.value) !== null;
  return action.op !== 'get' && action.op !== 'scan' && result.deleted !== 0;
}

/** The value that a write leaves. Null: it deletes. Undefined: it depends on what was there before. */
export function valueLeft({ action, result }: ToldAction): Value | undefined {
  if (action.op === 'put' || action.op === 'cas') return action.value;
  if (action.op === 'add') return result.value ?? undefined;
  return action.op === 'append' ? undefined : null;
}

/** True when the operation was acknowledged and changed something, as far as its answer says. */
export function hasChanged(operation: Operation): boolean {
  return operation.outcome === 'ok' && actionsOf(operation).some(mayChange);
}

/** The revision that an operation took for its change. */
export function takenRevision(operation: Operation): number | undefined {
  return 'revision' in operation && hasChanged(operation) ? operation.revision : undefined;
}

/** Every key that an operation names, in its request or in its answer. */
export function namedKeys(operation: Operation & Answer): readonly string[] {
  if ('key' in operation) return [operation.key];
  const asked =
    operation.op === 'txn' ? [...operation.compares, ...operation.success, ...operation.failure] : [];
  const found = (operation.results ?? [operation]).flatMap(({ entries = [] }) => entries);
  return [...asked, ...found].filter((part) => 'key' in part).map(({ key }) => key);
}
