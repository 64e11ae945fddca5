/**
 * The model of the store that the linearizability search runs operations against: the values of all keys in a group, by
 * key index, with null for an absent key.
 *
 * A `Way` is one possible execution of an operation, such as one branch of a transaction. It is a list of `Move`s, each
 * of which checks and writes one key (steps.ts). The model executes a way, and can undo it when the search backtracks.
 *
 * The search must recognize states that it has seen before, so each state has a `number`, an integer id. Two states
 * have the same number exactly when all their values are equal. The number is the root of a binary tree over the keys,
 * in which every node interns the pair of its children (hash consing). Changing a key renumbers only its ancestors, so
 * the cost of a change is logarithmic in the number of keys.
 */
import type { Compare, Value } from '../history/operation.js';
import { compareBytes, integerOf } from '../history/text.js';
import { at } from '../lists.js';
import type { Move, CompareCount, Way } from './steps.js';

/** Memory limits: the number of interned values and pairs, and the total length of the interned values. */
const NUMBERS_MAX = 8_000_000;
const CHARACTERS_MAX = 200_000_000;
/** Numbers are below this, so a pair of them fits exactly into a double. */
const RADIX = 2 ** 26;

export class ModelState {
  readonly values: Value[];
  /** Changed keys and their values before the change. */
  private readonly undoLog: { readonly key: number; readonly value: Value }[] = [];
  /**
   * The number of each tree node, in heap layout: node 1 is the root, and nodes 2n and 2n + 1 are the children of node
   * n. The second half of the array holds the leaves, one for each key.
   */
  private readonly nodes: Int32Array;
  /** The interning table. A key is a value, or a pair of node numbers packed as `left * RADIX + right`. */
  private readonly numbers = new Map<Value | number, number>();
  private internedCharacters = 0;
  /** Keys whose nodes have not been renumbered yet. */
  private readonly stale: number[];

  constructor(keys: number, initial: Value) {
    this.values = Array.from({ length: keys }, () => initial);
    this.nodes = new Int32Array(2 * keys);
    this.stale = [...this.values.keys()];
  }

  /** Executes `way` if all its preconditions hold. Otherwise it changes nothing and returns false. */
  run(way: Way): boolean {
    const { mark } = this;
    for (const move of way) {
      if (this.applyMove(move)) continue;
      this.backtrackTo(mark);
      return false;
    }
    return true;
  }

  /** The value that `way` would leave under `key`, or undefined if it cannot run now. */
  valueAfter(way: Way, key: number): Value | undefined {
    const { mark } = this;
    const value = this.run(way) ? this.values[key] : undefined;
    this.backtrackTo(mark);
    return value;
  }

  /** The current position in the undo log, for `backtrackTo()`. It grows with every change. */
  get mark(): number {
    return this.undoLog.length;
  }

  backtrackTo(mark: number): void {
    while (this.undoLog.length > mark) {
      const { key, value } = at(this.undoLog, this.undoLog.length - 1);
      this.undoLog.pop();
      this.set(key, value);
    }
  }

  /** The number that identifies the current state. Brings the tree up to date first. */
  get number(): number {
    const { nodes, values, stale } = this;
    for (let key = stale.pop(); key !== undefined; key = stale.pop()) {
      let node = values.length + key;
      nodes[node] = this.numberOf(at(values, key));
      // Renumber the leaf's ancestors, up to the root.
      while (node > 1) {
        node >>>= 1;
        const left = nodes[2 * node] ?? 0;
        const right = nodes[2 * node + 1] ?? 0;
        nodes[node] = this.numberOf(left * RADIX + right);
      }
    }
    return nodes[1] ?? 0;
  }

  /** True when there are too many states, or too much text, to go on. */
  get isFull(): boolean {
    return this.numbers.size > NUMBERS_MAX || this.internedCharacters > CHARACTERS_MAX;
  }

  /**
   * Checks the preconditions of one move and applies its write. Returns false if a precondition does not hold.
   *
   * The preconditions: the key has the value `requires`; it does not have the value `excludes`; the number of a
   * transaction's compares that hold is within `tally`. The writes: `sets` replaces the value, `appends` appends text,
   * and `adds` adds an integer. Fields that do not apply are undefined.
   */
  private applyMove({ key, requires, excludes, tally, sets, appends, adds }: Move): boolean {
    const value = this.values[key] as Value;
    if ((requires !== undefined && value !== requires) || value === excludes) return false;
    if (tally !== undefined) return this.mayHold(tally);
    let newValue = appends === undefined ? sets : (value ?? '') + appends;
    if (adds !== undefined) {
      const currentInteger = integerOf(value);
      if (currentInteger === undefined) return false;
      newValue = String(currentInteger + BigInt(adds));
      // With `adds`, `sets` is the sum that the client saw.
      if (sets !== undefined && sets !== newValue) return false;
    }
    if (newValue !== undefined && newValue !== value) {
      this.undoLog.push({ key, value });
      this.set(key, newValue);
    }
    return true;
  }

  /**
   * True if between `least` and `most` of the compares can hold. A compare whose result is undetermined may count as
   * either true or false.
   */
  private mayHold({ compares, least, most }: CompareCount): boolean {
    let [definitelyTrue, possiblyTrue] = [0, 0];
    for (const { key, compare } of compares) {
      const answer = holds(compare, at(this.values, key));
      if (answer === true) definitelyTrue++;
      if (answer !== false) possiblyTrue++;
    }
    return definitelyTrue <= most && possiblyTrue >= least;
  }

  private set(key: number, value: Value): void {
    this.values[key] = value;
    if (this.stale.at(-1) !== key) this.stale.push(key);
  }

  /** Interns a value or a packed pair. A new one gets the next unused number. */
  private numberOf(valueOrPair: Value | number): number {
    const existingNumber = this.numbers.get(valueOrPair);
    if (existingNumber !== undefined) return existingNumber;
    if (typeof valueOrPair === 'string') this.internedCharacters += valueOrPair.length;
    const newNumber = this.numbers.size;
    this.numbers.set(valueOrPair, newNumber);
    return newNumber;
  }
}

/**
 * Evaluates a transaction's `compare` for a key with this value. The model does not track a key's version, revisions or
 * lease. It knows only that they are all 0 for an absent key, and that all but the lease are at least 1 for an existing
 * key. Returns undefined if that leaves the result undetermined.
 */
function holds(compare: Compare, value: Value): boolean | undefined {
  if (compare.target === 'exists') return (value !== null) === compare.exists;
  const { comparison } = compare;
  if (compare.target === 'value') {
    if (value === null) return comparison === '!=';
    if (comparison === '=') return value === compare.value;
    if (comparison === '!=') return value !== compare.value;
    return satisfies(comparison, compareBytes(value, compare.value));
  }
  // For an absent key, the compared field is 0.
  if (value === null) return satisfies(comparison, 0 - compare.number);
  if (compare.target === 'lease') return undefined;
  // For an existing key it is at least 1. So it is greater than any operand below 1, and never less than 1.
  if (compare.number < 1) return comparison === '>' || comparison === '!=';
  return compare.number === 1 && comparison === '<' ? false : undefined;
}

/** `difference` is negative, zero or positive as the key's value or field is below, equal to or above the operand. */
function satisfies(comparison: '=' | '!=' | '<' | '>', difference: number): boolean {
  if (comparison === '<') return difference < 0;
  if (comparison === '>') return difference > 0;
  return comparison === '=' ? difference === 0 : difference !== 0;
}
