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
import { type History, initialValueOf } from '../history/operation.js';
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
  // One sentence can explain only plain reads and writes, and a lone "value is not X" check such as a failed cas (`way`
  // lists the step's checks and writes). It cannot explain increments or other conditions (`inspectsValue`).
  const isSimpleAccess = ({ inspectsValue, way, excludes, adds }: KeyAccess) =>
    (!inspectsValue || (way.length === 1 && excludes !== undefined)) && adds === undefined;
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
  const { requires: value, excludes, start } = culprit;
  if (value === undefined) {
    return excludes === undefined
      ? undefined
      : `a value other than ${formatValue(excludes)}, which no order of the other operations produces`;
  }
  if (others.some(({ appends }) => appends !== undefined)) {
    // If nothing overwrites the key, the value must contain every append that ended before the culprit began.
    if (others.some(({ sets }) => sets !== undefined)) return undefined;
    const missedAppend = others.find(
      ({ appends, end }) => appends && end < start && !value?.includes(appends),
    );
    return missedAppend && `nothing of ${name(missedAppend)}, which completed before it began`;
  }
  // The writes that could have produced the value that the culprit found.
  const sources = others.filter(({ sets }) => sets === value);
  if (sources.length === 0 && value !== initialValueOf(history)) {
    const failedWriteIndex = history.operations.findIndex((each) => {
      return (
        each.outcome === 'fail' &&
        (each.op === 'put' || each.op === 'cas') &&
        each.key === key &&
        each.value === value
      );
    });
    return `${formatValue(value)}, which ${failedWriteIndex < 0 ? 'nobody had begun to write' : `only ${nameOperation(history, failedWriteIndex)} wrote, and that failed`}`;
  }
  // Look for proof of a stale read: an operation that ran entirely after all those writes and before the culprit, and
  // that wrote or found a different value. The `= value` defaults skip accesses that do not write, or do not read.
  const lastSourceEnd = maxOf(sources, ({ end }) => end);
  const between = others.filter((access) => lastSourceEnd < access.start && access.end < start);
  const overwriter = between.find(({ sets = value }) => sets !== value);
  if (overwriter !== undefined)
    return `${formatValue(value)}, although ${name(overwriter)} overwrote that value before it began`;
  const reader = between.find(({ requires = value }) => requires !== value);
  if (reader === undefined) return `${formatValue(value)}, which no order of the other operations produces`;
  return `${formatValue(value)}, although ${name(reader)} before it had already found ${formatValue(reader.requires ?? null)}`;
}
