/**
 * Converts a stored value to the text that the user edits, and back. JSON is edited in its pretty-printed form, and
 * saved on one line if it was stored on one line. Browsers normalize line endings to LF while editing, so CR LF endings
 * are restored on save.
 */
import { prettyPrint, minify } from './json-text.js';

/** A line ending other than CR LF. */
const NON_CRLF_LINE_END = /(?<!\r)\n|\r(?!\n)/;

export interface Editable {
  /** The text to edit. */
  readonly text: string;
  /** The value to store for an edited text. */
  readonly save: (text: string) => string;
}

export function editable(stored: string): Editable {
  const lines = stored.trimEnd().includes('\n') ? null : prettyPrint(stored);
  if (lines === null && stored.includes('\r\n') && !NON_CRLF_LINE_END.test(stored))
    return {
      text: stored.replaceAll('\r\n', '\n'),
      save: (text) => text.replaceAll(/\r?\n/g, '\r\n'),
    };
  if (lines === null) return { text: stored, save: (text) => text };
  const end = stored.slice(stored.trimEnd().length);
  return {
    text: lines,
    save: (text) => (text === lines ? stored : `${minify(text) ?? text}${end}`),
  };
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
