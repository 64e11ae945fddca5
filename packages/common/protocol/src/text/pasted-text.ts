/**
 * Detects artifacts of copying from a web page, a chat or a word processor: spaces other than U+0020, and Markdown code
 * fences. Error messages point them out, because such spaces are invisible and fences are easily overlooked. No I/O.
 */

/** Matches a character that looks like a space, or like nothing, and that parsers do not skip. */
export const UNUSUAL_SPACE = /[\u00a0\u2000-\u200b\u202f\u205f\u2060\u3000\ufeff]/;

/** Matches the unusual spaces that have no width. */
export const ZERO_WIDTH_SPACE = /[\u200b\u2060\ufeff]/;

/** Matches a line that opens or closes a Markdown code block. */
export const CODE_FENCE = /^(?:```+|~~~+)[ \t]*(?:[\w.+-]+[ \t]*)?$/;

export const CODE_FENCE_PROBLEM =
  'a Markdown code fence is not part of the data; keep only the lines between the fences';

/** Names a character that UNUSUAL_SPACE matches: `a no-break space (U+00A0)`. */
export function describeSpace(space: string): string {
  const code = `U+${space.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}`;
  if (space === '\ufeff') return `a byte-order mark (${code})`;
  if (ZERO_WIDTH_SPACE.test(space)) return `a zero-width space (${code})`;
  if (/[\u00a0\u2007\u202f]/.test(space)) return `a no-break space (${code})`;
  return `a typographic space (${code})`;
}
