/**
 * A JSON parser for input that people write by hand. Unlike JSON.parse, it reports where and why a text is invalid, and
 * the line of each value. No I/O.
 */
import { JSON_DEPTH_MAX } from '../limits.js';
import { CODE_FENCE_PROBLEM, describeSpace, UNUSUAL_SPACE } from '../text/pasted-text.js';

/** A JSON syntax error. `message` begins with the position. */
export class JsonError extends Error {
  override name = 'JsonError';

  constructor(
    /** `line` and `column` count from 1. */
    readonly line: number,
    readonly column: number,
    readonly why: string,
  ) {
    super(`line ${line}, column ${column}: ${why}`);
  }
}

/** A value, with the offsets where its text begins and ends. */
export type JsonNode = { readonly start: number; readonly end: number } & (
  | { readonly type: 'object'; readonly members: readonly JsonMember[] }
  | { readonly type: 'array'; readonly items: readonly JsonNode[] }
  | { readonly type: 'string'; readonly text: string }
  /** A number, true, false or null. */
  | { readonly type: 'plain' }
);

export interface JsonMember {
  readonly name: string;
  readonly start: number;
  readonly value: JsonNode;
}

/**
 * Parses one JSON value. Uses JSON.parse, and the much slower JsonReader only to explain a failure.
 * @throws JsonError
 */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    const reader = new JsonReader(text);
    if (reader.next() === null) throw reader.errorAt(text.length, 'the input is empty');
    const second = reader.next();
    if (second !== null) throw reader.errorAt(second.start, 'more than one value');
    throw error;
  }
}

const WHITESPACE = /[ \t\r\n]*/y;
/** A number, true, false or null that is not just the beginning of a longer word. */
const PLAIN = /(?:-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null)(?![\w.+-])/y;
/** A run of ordinary characters in a string: anything but `"`, a backslash or a control character. */
const CHARACTERS = /[ !#-[\]-\uffff]*/y;
const ESCAPE = /\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4})/y;
/** The unexpected text to quote in an error message. */
const WORD = /[^\s,:{}[\]"]{1,20}/y;

/** Reads a sequence of values from a text: JSON Lines, or pretty-printed values that span many lines. */
export class JsonReader {
  private offset = 0;
  private depth = 0;

  constructor(private readonly text: string) {}

  /** The next value; null at the end of the text. @throws JsonError */
  next(): JsonNode | null {
    this.skip(WHITESPACE);
    return this.offset === this.text.length ? null : this.value();
  }

  /** The line number of an offset, from 1. The search resumes at the line found last, so ascending offsets are fast. */
  lineAt(offset: number): number {
    if (offset < this.cachedLineStart)
      [this.cachedLineStart, this.cachedLine, this.cachedLineEnd] = [0, 1, undefined];
    this.cachedLineEnd ??= this.text.indexOf('\n');
    while (this.cachedLineEnd >= 0 && this.cachedLineEnd < offset) {
      this.cachedLine++;
      this.cachedLineStart = this.cachedLineEnd + 1;
      this.cachedLineEnd = this.text.indexOf('\n', this.cachedLineStart);
    }
    return this.cachedLine;
  }

  private cachedLine = 1;
  private cachedLineStart = 0;
  /**
   * The offset of the line break that ends `cachedLine`; -1 on the last line; undefined before the first search.
   * Searching again for every value of a long line would take quadratic time.
   */
  private cachedLineEnd: number | undefined;

  errorAt(offset: number, why: string): JsonError {
    const line = this.lineAt(offset);
    return new JsonError(line, offset - this.cachedLineStart + 1, why);
  }

  private value(): JsonNode {
    this.skip(WHITESPACE);
    const start = this.offset;
    const c = this.text[start];
    if (c === '"') {
      const text = this.string();
      return { type: 'string', text, start, end: this.offset };
    }
    if (c === '{' || c === '[') {
      if (++this.depth > JSON_DEPTH_MAX)
        throw this.errorAt(start, `more than ${JSON_DEPTH_MAX} levels of nesting`);
      const node = c === '{' ? this.object(start) : this.array(start);
      this.depth--;
      return node;
    }
    if (this.skip(PLAIN) === 0) throw this.unexpected('a value');
    return { type: 'plain', start, end: this.offset };
  }

  private object(start: number): JsonNode {
    const members: JsonMember[] = [];
    this.list('}', () => {
      const nameAt = this.offset;
      if (this.text[nameAt] !== '"') throw this.unexpected('a name in quotes');
      const name = this.string();
      this.skip(WHITESPACE);
      if (this.text[this.offset] !== ':') throw this.unexpected('a colon');
      this.offset++;
      members.push({ name, start: nameAt, value: this.value() });
    });
    return { type: 'object', members, start, end: this.offset };
  }

  private array(start: number): JsonNode {
    const items: JsonNode[] = [];
    this.list(']', () => items.push(this.value()));
    return { type: 'array', items, start, end: this.offset };
  }

  /** Reads items with commas between them, up to the closing bracket. */
  private list(close: string, readItem: () => void): void {
    this.offset++;
    this.skip(WHITESPACE);
    if (this.text[this.offset] === close) {
      this.offset++;
      return;
    }
    for (;;) {
      this.skip(WHITESPACE);
      readItem();
      this.skip(WHITESPACE);
      const comma = this.offset;
      const c = this.text[this.offset];
      if (c !== ',' && c !== close) throw this.unexpected(`a comma or ${close}`);
      this.offset++;
      if (c === close) return;
      this.skip(WHITESPACE);
      if (this.text[this.offset] === close) throw this.errorAt(comma, `trailing comma before ${close}`);
    }
  }

  private string(): string {
    const start = this.offset++;
    for (;;) {
      this.skip(CHARACTERS);
      const c = this.text[this.offset];
      if (c === '"') break;
      if (c === undefined) throw this.errorAt(start, 'unterminated string');
      if (c === '\n')
        throw this.errorAt(start, 'unterminated string; write a line break inside a string as \\n');
      if (c !== '\\')
        throw this.errorAt(this.offset, `control character ${describeCharacter(c)} in a string`);
      if (this.skip(ESCAPE) === 0)
        throw this.errorAt(
          this.offset,
          `invalid escape ${this.text.slice(this.offset, this.offset + 2)}; write a backslash as \\\\`,
        );
    }
    this.offset++;
    return JSON.parse(this.text.slice(start, this.offset)) as string;
  }

  /** Advances past a match of `pattern` at the current offset. Returns its length, or 0 if there is no match. */
  private skip(pattern: RegExp): number {
    pattern.lastIndex = this.offset;
    if (!pattern.test(this.text)) return 0;
    const count = pattern.lastIndex - this.offset;
    this.offset = pattern.lastIndex;
    return count;
  }

  /** The error for the text at the current offset. Common mistakes in pasted text get their own messages. */
  private unexpected(expected: string): JsonError {
    const { offset } = this;
    const c = String.fromCodePoint(this.text.codePointAt(offset) ?? 0);
    if (offset >= this.text.length)
      return this.errorAt(offset, `expected ${expected}, found the end of the input`);
    if (TYPOGRAPHIC_QUOTE.test(c))
      return this.errorAt(offset, `${c} is a typographic quote; JSON requires "`);
    if (UNUSUAL_SPACE.test(c)) return this.errorAt(offset, `expected ${expected}, found ${describeSpace(c)}`);
    if (/^(```|~~~)/.test(this.text.slice(offset, offset + 3)))
      return this.errorAt(offset, CODE_FENCE_PROBLEM);
    if (c === "'") return this.errorAt(offset, 'JSON requires double quotes, not single quotes');
    if (c === '#' || /^\/[/*]/.test(this.text.slice(offset, offset + 2)))
      return this.errorAt(offset, 'JSON does not allow comments');
    const length = this.skip(WORD);
    const found = length > 1 ? `'${this.text.slice(offset, offset + length)}'` : describeCharacter(c);
    return this.errorAt(offset, `expected ${expected}, found ${found}`);
  }
}

/** Quotes that word processors, mail programs and web pages put in place of " and '. */
export const TYPOGRAPHIC_QUOTE = /[\u2018-\u201f\u00ab\u00bb\u2039\u203a\u2032\u2033]/;

/** A character, or its code if it may be invisible. */
function describeCharacter(c: string): string {
  return /^[\x21-\x7e\p{L}]$/u.test(c)
    ? `'${c}'`
    : `U+${(c.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, '0')}`;
}
