/**
 * Explains a linearizability violation in one sentence, such as `get "a" … found "1", although put "a" "2" … overwrote
 * that value before it began`. It states only what follows from the operations.
 *
 * The input is a counterexample: a small set of operations that cannot be linearized, each represented as a step
 * (search/steps.ts). `last` is the step that ended last, and the suspected culprit. `isLastToBlame` is true if the
 * other steps are known to be linearizable without it.
 *
 * A `KeyAccess` summarizes what a step does to one key: the value that it found (`requires`) or cannot have found
 * (`excludes`), and what it wrote (`sets`, `appends` or `adds`). Fields that do not apply are undefined.
 */
import { type History, initialValueOf, type Value } from '../history/operation.js';
import { formatValue } from '../history/text.js';
import { nameOperation } from '../history/describe.js';
import { at, distinct, maxOf } from '../lists.js';
import type { Counterexample } from '../search/minimize.js';
import { keysOf, type KeyAccess, accessesOf } from '../search/steps.js';

/** Explains why a counterexample cannot be linearized. Its steps refer to keys by their index in `keys`. */
export function explain(
  history: History,
  keys: readonly string[],
  { steps, last, isLastToBlame }: Counterexample,
): string {
  const subject = nameOperation(history, last.operation);
  const culpritAccesses = accessesOf(last);
  const others = steps.filter((step) => step !== last).flatMap(accessesOf);
  const [culprit] = culpritAccesses;
  if (culprit !== undefined && keysOf(steps).length === 1 && [culprit, ...others].every(isSimpleAccess)) {
    const why = explainImpossibleRead(history, at(keys, culprit.key), others, culprit);
    if (why !== undefined) return `${subject} found ${why}`;
  }
  if (!isLastToBlame) return `no order explains all responses, the last of which is to ${subject}`;
  // The keys of which the last step found a specific value.
  const keysRead = distinct(
    culpritAccesses.flatMap(({ key, requires }) =>
      requires === undefined ? [] : formatValue(at(keys, key)),
    ),
  );
  if (keysRead.length < 2)
    return `no order explains all responses; without ${subject} the others can be ordered`;
  return `${subject} found values of ${keysRead.join(', ')} that no order of the other operations produces at the same time`;
}

/**
 * True for the accesses that one sentence can explain: plain reads and writes, and a lone check that the value is not
 * X, such as a failed cas. False for increments, and for any other condition on the value (`inspectsValue`).
 */
function isSimpleAccess({ inspectsValue, way: checksAndWrites, excludes, adds }: KeyAccess): boolean {
  if (adds !== undefined) return false;
  const isLoneExclusion = checksAndWrites.length === 1 && excludes !== undefined;
  return !inspectsValue || isLoneExclusion;
}

/**
 * Describes what the culprit found under the counterexample's only key, and why that is impossible. The text continues
 * "<operation> found …". Returns undefined if there is no simple explanation.
 */
function explainImpossibleRead(
  history: History,
  key: string,
  others: readonly KeyAccess[],
  culprit: KeyAccess,
): string | undefined {
  const name = ({ step }: KeyAccess) => nameOperation(history, step.operation);
  const { requires: value, excludes, start: culpritStart } = culprit;
  if (value === undefined) {
    return excludes === undefined
      ? undefined
      : `a value other than ${formatValue(excludes)}, which no order of the other operations produces`;
  }
  if (others.some(({ appends }) => appends !== undefined)) {
    // If nothing overwrites the key, the value must contain every append that ended before the culprit began.
    if (others.some(({ sets }) => sets !== undefined)) return undefined;
    const missedAppend = others.find(
      ({ appends, end }) => appends && end < culpritStart && !value?.includes(appends),
    );
    return missedAppend && `nothing of ${name(missedAppend)}, which completed before it began`;
  }
  // The writes that could have produced the value that the culprit found.
  const sources = others.filter(({ sets }) => sets === value);
  if (sources.length === 0 && value !== initialValueOf(history))
    return explainUnwrittenValue(history, key, value);
  // Look for proof of a stale read: an operation that ran entirely after all those writes and before the culprit, and
  // that wrote or found a different value.
  const lastSourceEnd = maxOf(sources, ({ end }) => end);
  const between = others.filter(({ start, end }) => lastSourceEnd < start && end < culpritStart);
  const overwriter = between.find(({ sets }) => sets !== undefined && sets !== value);
  if (overwriter !== undefined)
    return `${formatValue(value)}, although ${name(overwriter)} overwrote that value before it began`;
  const reader = between.find(({ requires }) => requires !== undefined && requires !== value);
  if (reader === undefined) return `${formatValue(value)}, which no order of the other operations produces`;
  return `${formatValue(value)}, although ${name(reader)} before it had already found ${formatValue(reader.requires ?? null)}`;
}

/** Describes a value that no step wrote: either only a write that failed had this value, or no write at all. */
function explainUnwrittenValue(history: History, key: string, value: Value): string {
  const failedWriteIndex = history.operations.findIndex(
    (each) =>
      each.outcome === 'fail' &&
      (each.op === 'put' || each.op === 'cas') &&
      each.key === key &&
      each.value === value,
  );
  const why =
    failedWriteIndex < 0
      ? 'nobody had begun to write'
      : `only ${nameOperation(history, failedWriteIndex)} wrote, and that failed`;
  return `${formatValue(value)}, which ${why}`;
}
