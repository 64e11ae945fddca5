/**
 * Splits a line of `kvctl run` or `kvctl shell` into words as a Unix shell does, with whitespace, single and double
 * quotes, $'…' with escapes such as \n, backslashes, and # comments. Unlike in a Unix shell, JSON is one word and keeps
 * its quotes and whitespace: `PUT k {"a": 1}` has three words. No I/O.
 */
import { jsonDocuments, JsonError } from '@kvd/store-protocol';

/** A line that cannot be split. `message` says why. */
export class WordsError extends Error {
  override name = 'WordsError';

  constructor(
    message: string,
    /** The quote that is open at the end of the line, if a later line may close it. */
    readonly openQuote?: string,
  ) {
    super(message);
  }
}

/** What a backslash and a character mean between $' and '. */
const ESCAPES: Readonly<Record<string, string>> = {
  n: '\n',
  r: '\r',
  t: '\t',
  '\\': '\\',
  "'": "'",
  '"': '"',
};

/** Matches the quotes that word processors and web pages write for " and '. */
const TYPOGRAPHIC_QUOTE = /[\u2018-\u201f]/;

/**
 * Matches a part of a word. The groups capture, in order: '…', "…", $'…', a character after a backslash, and plain
 * text. Nothing matches at a quote that is not closed.
 */
const WORD_PART =
  /'([^']*)'|"([^"\\]*(?:\\[^][^"\\]*)*)"|\$'([^'\\]*(?:\\[^][^'\\]*)*)'|\\([^])|([^\s'"\\$]+|\$(?!'))/y;

export interface Word {
  readonly text: string;
  /** True when any of it was quoted or escaped. It is then a value, even if it looks like a keyword. */
  readonly isQuoted: boolean;
}

/** Returns the words of `line` without their quotes. @throws WordsError as readWords */
export function splitWords(line: string): string[] {
  return readWords(line).map(({ text }) => text);
}

/**
 * Returns the words of `line`. A # at the start of a word begins a comment. Nothing is expanded. Quotes may
 * contain line ends.
 *
 * @throws WordsError for an open quote, a backslash at the end, broken JSON, or a typographic quote
 */
export function readWords(line: string): Word[] {
  const words: Word[] = [];
  let at = 0;
  while (at < line.length) {
    const character = line.charAt(at);
    if (/\s/.test(character)) {
      at++;
      continue;
    }
    if (character === '#') break;
    if (TYPOGRAPHIC_QUOTE.test(character))
      throw new WordsError(
        `${character} in column ${at + 1} is a typographic quote: write " instead, or put the whole value between ' and '`,
      );
    const json = character === '{' || character === '[' ? readJson(line, at) : null;
    const [text, next] = json ?? readWord(line, at);
    // Quotes and escapes make a word shorter than what was typed.
    words.push({ text, isQuoted: text.length !== next - at });
    at = next;
  }
  return words;
}

/**
 * Returns the JSON at `start` unchanged, and the index after it. Returns null for text such as `[abc]`, which is not
 * JSON and has no quotes, so that the caller reads it as an ordinary word.
 */
function readJson(line: string, start: number): [text: string, next: number] | null {
  let reason = 'something follows it';
  try {
    const [json] = jsonDocuments(line.slice(start));
    const end = start + (json?.end ?? 0);
    if (end === line.length || /\s/.test(line.charAt(end))) return [line.slice(start, end), end];
  } catch (error) {
    if (!(error instanceof JsonError)) throw error;
    reason = error.why;
  }
  const [word = ''] = /^\S+/.exec(line.slice(start)) ?? [];
  if (!/["'\u2018-\u201f]/.test(word)) return null;
  throw new WordsError(
    `the text from column ${start + 1} on is not JSON: ${reason}. Put any other text between ' and '`,
  );
}

/** Returns the word at `start` without its quotes, and the index after it. `a'b c'd` is one word of three parts. */
function readWord(line: string, start: number): [text: string, next: number] {
  let word = '';
  let at = start;
  while (/\S/.test(line.charAt(at))) {
    const character = line.charAt(at);
    WORD_PART.lastIndex = at;
    const [part, singleQuoted, doubleQuoted, dollarQuoted, escapedCharacter, plainText] =
      WORD_PART.exec(line) ?? [];
    if (part === undefined) {
      if (character === '\\') throw new WordsError('a backslash at the end of the line escapes nothing');
      if (character === '$') throw notClosed("'", at + 1);
      throw notClosed(character, at, { mayCloseLater: true });
    }
    // Between double quotes a backslash escapes only these, as in a shell.
    const quoted = singleQuoted ?? doubleQuoted?.replace(/\\(["\\$`])/g, '$1');
    // Quoted text may span lines only if it is the whole word. Otherwise a closing quote was probably forgotten, and
    // the match has swallowed the next lines up to an unrelated quote.
    const isWholeWord = at === start && !/\S/.test(line.charAt(at + part.length));
    if (quoted?.includes('\n') && !isWholeWord) throw notClosed(character, at);
    if (dollarQuoted !== undefined) word += unescaped(dollarQuoted, at + "$'".length);
    else word += quoted ?? escapedCharacter ?? plainText ?? '';
    at += part.length;
  }
  return [word, at];
}

/** Reads what is between $' and '. `start` is its index in the line. */
function unescaped(text: string, start: number): string {
  return text.replace(/\\([^])/g, (_, escapeLetter: string, offset: number) => {
    const character = ESCAPES[escapeLetter];
    if (character === undefined)
      throw new WordsError(
        `\\${escapeLetter} in column ${start + offset + 1} is not one of \\n \\r \\t \\\\ \\' \\"`,
      );
    return character;
  });
}

/** The error for the `quote` at index `at`. `mayCloseLater`: a later line may still close it. */
function notClosed(quote: string, at: number, { mayCloseLater = false } = {}): WordsError {
  const openQuote = mayCloseLater ? quote : undefined;
  return new WordsError(`the quote ${quote} in column ${at + 1} is not closed`, openQuote);
}
