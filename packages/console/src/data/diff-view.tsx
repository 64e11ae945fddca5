/** Shows the difference between two values of a key. */
import { diffLines } from 'diff';
import { useMemo } from 'preact/hooks';
import { type Bytes, textOf } from '../api/bytes.js';
import { bytes as size } from '../ui/format.js';
import { Help, Verbatim } from '../ui/text.js';
import { prettyPrint } from './json-text.js';
import { PART_LENGTH } from './value-editor.js';

/** The time limit for computing a diff. */
const COMPARE_MS = 1_000;
/** The number of unchanged context lines shown around a change. */
const CONTEXT_LINES = 3;
/** For a change with more lines than this, only the beginning and the end are shown. */
const CHANGED_MAX = 2_000;

/** A line diff of two values. */
export function Difference({
  before,
  after,
}: {
  readonly before: Bytes | null;
  readonly after: Bytes | null;
}) {
  const changes = useMemo(() => {
    const [old, now] = [linesOf(before), linesOf(after)];
    return old === null || now === null ? undefined : diffLines(old, now, { timeout: COMPARE_MS });
  }, [before, after]);
  if (before === after) return <Help>No changes.</Help>;
  if (changes === undefined)
    return (
      <Help>
        {size(before?.length ?? 0)} before, {size(after?.length ?? 0)} after.
      </Help>
    );
  return (
    <Verbatim kind="difference">
      {changes.map(({ added, removed, value }, i) => {
        const [kind, mark] = added ? ['added', '+ '] : removed ? ['removed', '- '] : ['', '  '];
        const lines = value.replace(/\n$/, '').split('\n');
        const shown =
          lines.length > (kind === '' ? 2 * CONTEXT_LINES + 1 : CHANGED_MAX)
            ? [
                ...lines.slice(0, CONTEXT_LINES),
                `… ${lines.length - 2 * CONTEXT_LINES} lines …`,
                ...lines.slice(-CONTEXT_LINES),
              ]
            : lines;
        return (
          <span key={i} class={kind}>
            {shown.map((line) => `${mark}${line.slice(0, PART_LENGTH)}\n`).join('')}
          </span>
        );
      })}
    </Verbatim>
  );
}

/** Returns the text to diff, with JSON pretty-printed. Returns null if the value is not text. */
function linesOf(value: Bytes | null): string | null {
  if (value === null || value === '') return '';
  const text = textOf(value);
  if (text === null) return null;
  const lines = prettyPrint(text) ?? text;
  return lines.endsWith('\n') ? lines : `${lines}\n`;
}
