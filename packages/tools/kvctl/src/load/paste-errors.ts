/**
 * Diagnoses copy-and-paste errors in a file given to `kvctl load`: checks whether an unusual space (such as a no-break
 * or zero-width space) or a Markdown code fence is the reason that a file does not parse. No I/O.
 */
import {
  CODE_FENCE,
  CODE_FENCE_PROBLEM,
  describeSpace,
  UNUSUAL_SPACE,
  ZERO_WIDTH_SPACE,
} from '@kvd/protocol';
import { type BadEntry, type LineNote, shortened } from './entry.js';

/** The error message for an unusual space where the syntax needs an ordinary space or none. */
export function spaceProblem(space: string): string {
  const remedy = ZERO_WIDTH_SPACE.test(space) ? 'delete it' : 'replace it with an ordinary space';
  return `${describeSpace(space)} is in this line; ${remedy}`;
}

/** The unusual space that `text` begins or ends with. */
export function edgeSpace(text: string): string | undefined {
  return UNUSUAL_SPACE.exec(text.slice(0, 1) + text.slice(-1))?.[0];
}

/** Reports an invisible character at the edge of a key or value, where it is rarely intended. */
export function noteOnEdgeSpace(key: string, value: string, line: number): LineNote[] {
  const spaceInKey = edgeSpace(key);
  const space = spaceInKey ?? edgeSpace(value);
  if (space === undefined) return [];
  const what = `${spaceInKey === undefined ? 'the value of' : 'the key'} ${shortened(key)}`;
  return [{ line, note: `${what} begins or ends with ${describeSpace(space)}, which is stored too` }];
}

/**
 * Reports a code fence at the start of the text. No file begins with one on purpose, even where its format would accept
 * it.
 */
export function leadingFence(text: string): BadEntry | undefined {
  const start = text.search(/\S/);
  if (start < 0) return undefined;
  const end = text.indexOf('\n', start);
  if (!CODE_FENCE.test(text.slice(start, end < 0 ? undefined : end))) return undefined;
  return { line: text.slice(0, start).split('\n').length, problem: CODE_FENCE_PROBLEM };
}

/**
 * Returns the paste error that caused `parseError`, if there is one. A fence or an unusual space can be legitimate
 * inside a value, so it is reported as the cause only if the parser gets further without it.
 *
 * @param firstProblem parses a repaired text in the same way as the original, and returns its first error
 */
export async function findPasteError(
  text: string,
  parseError: BadEntry,
  firstProblem: (text: string) => Promise<BadEntry | undefined>,
): Promise<BadEntry | undefined> {
  const parsesFurther = async (repaired: string): Promise<boolean> =>
    ((await firstProblem(repaired))?.line ?? Infinity) > parseError.line;
  return (
    (await blameCodeFence(text, parseError, parsesFurther)) ??
    blameUnusualSpace(text, parseError, parsesFurther)
  );
}

/** Resolves with true if the repaired text has no error, or has its first error on a later line than the original. */
type ParsesFurther = (repaired: string) => Promise<boolean>;

async function blameCodeFence(
  text: string,
  parseError: BadEntry,
  parsesFurther: ParsesFurther,
): Promise<BadEntry | undefined> {
  const rows = text.split('\n');
  const isFence = (row: string): boolean => CODE_FENCE.test(row);
  const firstFence = rows.findIndex(isFence);
  if (firstFence < 0) return undefined;
  const fenceLine = firstFence + 1;
  if (fenceLine === parseError.line) return { line: fenceLine, problem: CODE_FENCE_PROBLEM };
  const lastFence = rows.findLastIndex(isFence);
  // The repaired text keeps what is between the fences, or all but a lone fence. Blank lines keep the numbering.
  const isKept = (index: number): boolean =>
    firstFence === lastFence ? index !== firstFence : index > firstFence && index < lastFence;
  const repaired = rows.map((row, index) => (isKept(index) ? row : '')).join('\n');
  return (await parsesFurther(repaired)) ? attributeTo(fenceLine, CODE_FENCE_PROBLEM, parseError) : undefined;
}

async function blameUnusualSpace(
  text: string,
  parseError: BadEntry,
  parsesFurther: ParsesFurther,
): Promise<BadEntry | undefined> {
  if (!UNUSUAL_SPACE.test(text)) return undefined;
  const repaired = text
    .replace(new RegExp(ZERO_WIDTH_SPACE, 'g'), '')
    .replace(new RegExp(UNUSUAL_SPACE, 'g'), ' ');
  if (!(await parsesFurther(repaired))) return undefined;
  const rows = text.split('\n');
  const hasSpace = (row: string): boolean => UNUSUAL_SPACE.test(row);
  // Blame the last unusual space up to the line of the error, or else the first one in the file.
  const lastSpaceUpToError = rows.slice(0, parseError.line).findLastIndex(hasSpace);
  const index = lastSpaceUpToError < 0 ? rows.findIndex(hasSpace) : lastSpaceUpToError;
  const problem = spaceProblem(UNUSUAL_SPACE.exec(rows[index] ?? '')?.[0] ?? '');
  // The parser may already have named the character, as in "(U+00A0)", and more precisely.
  return /\(U\+[\dA-F]{4}\)/.test(parseError.problem)
    ? parseError
    : attributeTo(index + 1, problem, parseError);
}

/** Reports the cause at `line`, and appends the parser's own error (`symptom`) if that is on another line. */
function attributeTo(line: number, problem: string, symptom: BadEntry): BadEntry {
  return {
    line,
    problem: line === symptom.line ? problem : `${problem} (line ${symptom.line}: ${symptom.problem})`,
  };
}
