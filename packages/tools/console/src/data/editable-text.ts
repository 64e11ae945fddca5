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
  readonly toStored: (text: string) => string;
}

export function toEditable(stored: string): Editable {
  // `formatted` is non-null only for JSON that is stored on one line.
  const formatted = stored.trimEnd().includes('\n') ? null : prettyPrint(stored);
  if (formatted === null && stored.includes('\r\n') && !NON_CRLF_LINE_END.test(stored))
    return {
      text: stored.replaceAll('\r\n', '\n'),
      toStored: (text) => text.replaceAll(/\r?\n/g, '\r\n'),
    };
  if (formatted === null) return { text: stored, toStored: (text) => text };
  const trailingWhitespace = stored.slice(stored.trimEnd().length);
  return {
    text: formatted,
    toStored: (text) => (text === formatted ? stored : `${minify(text) ?? text}${trailingWhitespace}`),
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
