/**
 * Translates the conditions (compares) of etcd transactions into the conditions of kvd's native transactions, for kvd's
 * etcd-compatible API. `evaluateCompare()` instead evaluates an etcd condition here, on entries that were already read.
 *
 * etcd's revisions are one higher than kvd's, but 0 stands for an absent key in both. So no key has etcd revision 1,
 * and none has a negative number. A condition such as `mod_revision = 1` is therefore always false, and its negation
 * always true.
 */
import type { Compare as KvdCompare, Comparison, Entry, RangeCompare } from '@kvd/store-protocol';
import type { Int64 } from '../codec/message.js';
import type { Compare } from '../codec/kv-messages.js';
import { etcdRevision, leaseIdOf, leaseNumberOf } from '../services/id-mapping.js';
import { isSingleKey, rangeOf } from './ranges.js';

/** The operator for each value of etcd's enum `Compare.result`. */
const OPERATORS = ['=', '>', '<', '!='] as const satisfies readonly Comparison[];
/** The values of etcd's enum `Compare.target`. */
const TARGET = { version: 0, create: 1, mod: 2, value: 3, lease: 4 } as const;
/** kvd's target for each number in TARGET. Index 3 is only a filler: comparisons of values are handled separately. */
const KVD_TARGETS = ['version', 'create-revision', 'mod-revision', 'version', 'lease'] as const;

/** The conditions of a transaction in kvd's form: those on single keys, and those on ranges. */
export interface TxnConditions {
  readonly compares: readonly KvdCompare[];
  readonly ranges: readonly RangeCompare[];
}

export function conditionsOf(compares: readonly Compare[]): TxnConditions {
  return {
    compares: compares.filter(isSingleKey).flatMap(keyConditions),
    ranges: compares.filter((compare) => !isSingleKey(compare)).flatMap(rangeConditions),
  };
}

/** Evaluates the condition for `entries`, which must be all entries in its range. */
export function evaluateCompare(compare: Compare, entries: readonly Entry[]): boolean {
  // The value of an absent key cannot be compared with anything.
  if (entries.length === 0) return compare.target !== TARGET.value && holdsForNumber(compare, 0);
  return entries.every((entry) => {
    if (compare.target === TARGET.value)
      return satisfiesOperator(Buffer.compare(entry.value, compare.value), compare);
    return holdsForNumber(compare, numberOf(entry, compare.target));
  });
}

export function comparesValues({ target }: Compare): boolean {
  return target === TARGET.value;
}

function numberOf(entry: Entry, target: number): Int64 {
  switch (target) {
    case TARGET.create:
      return etcdRevision(entry.createRevision);
    case TARGET.mod:
      return etcdRevision(entry.modRevision);
    case TARGET.lease:
      return leaseIdOf(entry);
    default:
      return entry.version;
  }
}

function holdsForNumber(compare: Compare, number: Int64): boolean {
  const operand = operandOf(compare);
  return satisfiesOperator(number < operand ? -1 : number > operand ? 1 : 0, compare);
}

/** Applies the condition's operator. `order` is the sign of the key's actual value minus the operand. */
function satisfiesOperator(order: number, { result }: Compare): boolean {
  switch (OPERATORS[result]) {
    case '>':
      return order > 0;
    case '<':
      return order < 0;
    case '!=':
      return order !== 0;
    default:
      return order === 0;
  }
}

function operandOf(compare: Compare): Int64 {
  switch (compare.target) {
    case TARGET.create:
      return compare.create_revision;
    case TARGET.mod:
      return compare.mod_revision;
    case TARGET.lease:
      return compare.lease;
    default:
      return compare.version;
  }
}

function keyConditions(compare: Compare): KvdCompare[] {
  const { key, value } = compare;
  const comparison = OPERATORS[compare.result] ?? '=';
  if (compare.target === TARGET.value)
    return [
      { key, target: 'exists', exists: true },
      { key, target: 'value', comparison, value },
    ];
  const translated = numberCondition(compare, comparison);
  if (translated === 'always') return [];
  // kvd has no constant false, so use a condition that cannot hold: no version is negative.
  if (translated === 'never') return [{ key, target: 'version', comparison: '<', number: 0 }];
  return [{ key, target: KVD_TARGETS[compare.target] ?? 'version', ...translated }];
}

/**
 * Translates a condition on all keys of a range. If the range has no keys, etcd evaluates the condition as for one
 * absent key, whereas in kvd it always holds. So if etcd's result would be false, "the range has a key" is added.
 */
function rangeConditions(compare: Compare): RangeCompare[] {
  const range = rangeOf(compare);
  const comparison = OPERATORS[compare.result] ?? '=';
  const nonEmptyCondition: RangeCompare[] = evaluateCompare(compare, [])
    ? []
    : [{ ...range, target: 'count', comparison: '>', number: 0 }];
  if (compare.target === TARGET.value)
    return [...nonEmptyCondition, { ...range, target: 'value', comparison, value: compare.value }];
  const translated = numberCondition(compare, comparison);
  if (translated === 'always') return nonEmptyCondition;
  // A condition that no key satisfies holds only for a range without keys.
  if (translated === 'never')
    return [...nonEmptyCondition, { ...range, target: 'count', comparison: '=', number: 0 }];
  return [
    ...nonEmptyCondition,
    { ...range, target: KVD_TARGETS[compare.target] ?? 'version', ...translated },
  ];
}

/**
 * Translates the operator and operand of a condition on a version, a revision or a lease. Revisions become one lower,
 * except 0. Returns 'always' or 'never' if the result is the same for every key, present or absent.
 */
function numberCondition(
  compare: Compare,
  comparison: Comparison,
): { readonly comparison: Comparison; readonly number: number } | 'always' | 'never' {
  const operand = operandOf(compare);
  const isRevision = compare.target === TARGET.create || compare.target === TARGET.mod;
  const isEmptyStoreRevision = isRevision && operand === 1;
  if (operand < 0 || isEmptyStoreRevision) {
    if (comparison === '=') return 'never';
    if (comparison === '!=') return 'always';
    if (operand < 0) return comparison === '>' ? 'always' : 'never';
    // No key has revision 1 in etcd: `> 1` holds for every key that exists, `< 1` for absent ones.
    return comparison === '>' ? { comparison, number: 0 } : { comparison, number: 1 };
  }
  // leaseNumberOf() maps a lease id beyond 2^53 to kvd's lease number. Smaller operands pass through unchanged.
  return { comparison, number: isRevision && operand > 0 ? Number(operand) - 1 : leaseNumberOf(operand) };
}
