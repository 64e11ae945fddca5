/**
 * Refuses TOML that would overflow the parser's stack or exhaust the memory, before the parser sees it. Part of `kvctl
 * load`. No I/O.
 */
import { countLineEndings, TextError } from '@kvd/store-protocol';
import { tooMany } from './entry.js';
import { DEPTH_MAX, TOO_DEEP } from './settings.js';

/** The parser passes the characters of a string or number as arguments of a call, so the stack limits their number. */
const TOKEN_LENGTH_MAX = 100_000;
/** The parser needs about 1 KB for each token. */
const TOKENS_MAX = 1_500_000;

/** @throws TextError names the limit and the line that exceeds it */
export function checkTomlLimits(text: string): void {
  // Matches the opening quotes of a string, a comment, a bare word, or any other character.
  const tokens = /"""|'''|#[^\n]*|[\w+-]+|\S/g;
  let depth = 0;
  let count = 0;
  for (let match = tokens.exec(text); match !== null; match = tokens.exec(text)) {
    const { 0: token, index } = match;
    const refuse = (why: string): TextError => new TextError(why, 1 + countLineEndings(text.slice(0, index)));
    if (token === '[' || token === '{') depth++;
    if (token === ']' || token === '}') depth--;
    if (depth > DEPTH_MAX) throw refuse(TOO_DEEP);
    if (++count > TOKENS_MAX) throw refuse(tooMany(TOKENS_MAX, 'tokens of TOML'));
    if (/^["']/.test(token)) {
      const end = endOfString(text, index, token);
      // The parser stops at this string, and says why.
      if (end === undefined) return;
      tokens.lastIndex = end;
    }
    if (tokens.lastIndex - index > TOKEN_LENGTH_MAX && !token.startsWith('#'))
      throw refuse(
        `a string or number in TOML may have at most ${TOKEN_LENGTH_MAX} characters; store this value with kvctl put`,
      );
  }
}

/** Returns undefined when the string is not closed. */
function endOfString(text: string, start: number, quotes: string): number | undefined {
  const isMultiLine = quotes.length > 1;
  let at = start + quotes.length;
  while (!text.startsWith(quotes, at)) {
    if (at >= text.length || (text[at] === '\n' && !isMultiLine)) return undefined;
    at += text[at] === '\\' && quotes.startsWith('"') ? 2 : 1;
  }
  // A multi-line string may end with quotes of its own.
  if (isMultiLine) while (text.startsWith(quotes, at + 1)) at++;
  return at + quotes.length;
}
