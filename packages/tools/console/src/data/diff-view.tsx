/** Shows the difference between two values of a key. */
import { diffLines } from 'diff';
import { useMemo } from 'preact/hooks';
import { type Bytes, textOf } from '../api/bytes.js';
import { formatBytes, plural } from '../ui/format.js';
import { HelpText, Preformatted } from '../ui/text.js';
import { prettyPrint } from './json-text.js';
import { EDITOR_PART_LENGTH } from './value-editor.js';

/** The time limit for computing a diff. */
const DIFF_TIMEOUT_MS = 1_000;
/** The number of unchanged context lines shown around a change. */
const CONTEXT_LINES = 3;
/** For a change with more lines than this, only the beginning and the end are shown. */
const CHANGED_LINES_MAX = 2_000;

/**
 * A line diff of two values. Null means that the key did not exist. If a value is binary or the diff times out, only
 * the sizes are shown.
 */
export function DiffView({ before, after }: { readonly before: Bytes | null; readonly after: Bytes | null }) {
  const changes = useMemo(() => {
    const [old, current] = [textOf(before ?? ''), textOf(after ?? '')];
    if (old === null || current === null) return undefined;
    return diffLines(...comparable(old, current), { timeout: DIFF_TIMEOUT_MS });
  }, [before, after]);
  if (before === after) return <HelpText>No changes.</HelpText>;
  if (changes === undefined)
    return (
      <HelpText>
        {formatBytes(before?.length ?? 0)} before, {formatBytes(after?.length ?? 0)} after.
      </HelpText>
    );
  return (
    <Preformatted kind="difference">
      {changes.map(({ added, removed, value }, i) => {
        const [kind, mark] = added ? ['added', '+ '] : removed ? ['removed', '- '] : ['', '  '];
        const lines = value.replace(/\n$/, '').split('\n');
        const visibleLines =
          lines.length > (kind === '' ? 2 * CONTEXT_LINES + 1 : CHANGED_LINES_MAX)
            ? [
                ...lines.slice(0, CONTEXT_LINES),
                `… ${lines.length - 2 * CONTEXT_LINES} lines …`,
                ...lines.slice(-CONTEXT_LINES),
              ]
            : lines;
        return (
          <span key={i} class={kind}>
            {visibleLines.map((line) => `${mark}${shortened(line)}\n`).join('')}
          </span>
        );
      })}
    </Preformatted>
  );
}

/** Truncates a text that would make the page slow, and says so. */
export function shortened(text: string): string {
  const omitted = text.length - EDITOR_PART_LENGTH;
  return omitted <= 0 ? text : `${text.slice(0, EDITOR_PART_LENGTH)} … ${plural(omitted, 'more character')}`;
}

/** Returns the texts to diff. JSON on one line is pretty-printed, unless that hides the change. Line ends that differ are made visible. */
function comparable(before: string, after: string): [string, string] {
  const pretty = (text: string): string => {
    const json = text.trimEnd();
    const formatted = /[\r\n]/.test(json) ? null : prettyPrint(json);
    return formatted === null ? text : formatted + text.slice(json.length);
  };
  const [old, current] = pretty(before) === pretty(after) ? [before, after] : [pretty(before), pretty(after)];
  const endsDiffer = old !== '' && current !== '' && old.endsWith('\n') !== current.endsWith('\n');
  const linesOf = (text: string): string => {
    const lines = text.replaceAll('\r', '␍');
    if (lines === '' || lines.endsWith('\n')) return lines;
    return endsDiffer ? `${lines} (no newline at the end)\n` : `${lines}\n`;
  };
  return [linesOf(old), linesOf(current)];
}
