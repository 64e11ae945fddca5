/**
 * Converts a stored value to the text that the user edits, and back. The two differ in their layout: a browser ends
 * every line of a text area with LF, and JSON that is stored on one line is edited pretty-printed.
 *
 * Rule: what the user has not changed is saved byte for byte. New lines and new JSON tokens follow the stored layout.
 */
import { align, commonEnds } from './alignment.js';
import { prettyPrint, splitJson } from './json-text.js';

const LINE_END = /\r\n|\r|\n/g;

export interface Editable {
  /** The text to edit. */
  readonly text: string;
  /** The value to store for an edited text. */
  readonly toStored: (text: string) => string;
}

export function toEditable(stored: string): Editable {
  const formatted = /[\r\n]/.test(stored.trimEnd()) ? null : prettyPrint(stored);
  return formatted === null
    ? { text: stored.replaceAll(LINE_END, '\n'), toStored: (text) => withLineEndsOf(stored, text) }
    : { text: formatted, toStored: (text) => withSpacingOf(stored, formatted, text) };
}

/** Each line ends as it did. A new one ends like the line before it. */
function withLineEndsOf(stored: string, text: string): string {
  const ends = stored.match(LINE_END) ?? [];
  const lines = text.split(LINE_END);
  const origins = align(stored.split(LINE_END), lines);
  let end = ends[0] ?? '\n';
  return lines
    .map((line, i) => {
      end = ends[origins[i] ?? -1] ?? end;
      return i === lines.length - 1 ? line : line + end;
    })
    .join('');
}

/** `shown` is the pretty-printed form of the JSON in `stored`, and `text` is what the user has made of it. */
function withSpacingOf(stored: string, shown: string, text: string): string {
  if (prettyPrint(text) === null) return withTypedPart(stored, shown, text);
  const old = splitJson(stored);
  const { tokens } = splitJson(text);
  const origins = align(old.tokens, tokens);
  const usualGaps = new Map<string, string>();
  for (let i = old.tokens.length - 1; i > 0; i -= 1)
    usualGaps.set(kindOfGap(old.tokens, i), old.gaps[i] ?? '');
  const afterSeparator = usualGaps.get('after ,') ?? usualGaps.get('after :') ?? '';
  const gapBefore = (i: number): string | undefined => {
    if (i === 0) return old.gaps[0];
    const [origin = 0, kind] = [origins[i], kindOfGap(tokens, i)];
    if (origins[i - 1] === origin - 1 && kindOfGap(old.tokens, origin) === kind) return old.gaps[origin];
    return usualGaps.get(kind) ?? (kind === 'after ,' || kind === 'after :' ? afterSeparator : '');
  };
  return tokens.map((token, i) => `${gapBefore(i)}${token}`).join('') + old.gaps.at(-1);
}

/** Names the place before token `i` by the punctuation that decides how it is spaced. */
function kindOfGap(tokens: readonly string[], i: number): string {
  const [previous = '', next = ''] = [tokens[i - 1], tokens[i]];
  if (!',:]}'.includes(next)) return `after ${previous}`;
  return '[{'.includes(previous) ? 'empty' : `before ${next}`;
}

/** For a text that is no longer JSON: the part from the first change to the last is saved as it was typed. */
function withTypedPart(stored: string, shown: string, text: string): string {
  const { head, tail } = commonEnds(shown.split(''), text.split(''));
  return (
    stored.slice(0, storedOffsetOf(stored, shown, head)) +
    text.slice(head, text.length - tail) +
    stored.slice(storedOffsetOf(stored, shown, shown.length - tail))
  );
}

/** Where an offset of the pretty-printed text lies in the stored one. One between two tokens stays between them. */
function storedOffsetOf(stored: string, shown: string, offset: number): number {
  const [old, pretty] = [splitJson(stored), splitJson(shown)];
  let [storedAt, shownAt] = [0, 0];
  for (const [i, { length }] of old.tokens.entries()) {
    shownAt += pretty.gaps[i]?.length ?? 0;
    if (offset < shownAt) break;
    storedAt += old.gaps[i]?.length ?? 0;
    if (offset <= shownAt + length) return storedAt + offset - shownAt;
    storedAt += length;
    shownAt += length;
  }
  return storedAt;
}

/** Returns the syntax error if the stored value is JSON and the new text is not. Otherwise returns an empty string. */
export function jsonSyntaxError(stored: string, text: string): string {
  if (prettyPrint(stored) === null) return '';
  try {
    JSON.parse(text);
    return '';
  } catch (error) {
    return error instanceof Error ? `${error.message}.` : '';
  }
}
