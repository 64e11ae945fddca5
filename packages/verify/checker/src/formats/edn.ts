/**
 * Parses EDN (Clojure's data notation), so that the linearizability checker can read Jepsen-style histories such as
 * `{:process 0, :type :invoke, :f :get}`. It supports only what those use: maps, vectors, lists, strings, numbers,
 * keywords, symbols, nil, true, false, comments and commas. A keyword is represented by its name, including the colon.
 */
import { malformed } from '../history/operation.js';

/** Keywords, symbols, true and false are represented by their source text. */
export type Edn = string | null | readonly Edn[] | Map<Edn, Edn> | EdnString | EdnNumber;

/** A string, as distinct from a keyword or symbol. */
export class EdnString {
  constructor(readonly text: string) {}
}

/** A number of any size, stored as its digits without a plus sign or redundant zeros. */
export class EdnNumber {
  constructor(readonly text: string) {}
}

const NESTING_MAX = 20;
const ESCAPES: Readonly<Record<string, string>> = {
  n: '\n',
  r: '\r',
  t: '\t',
  '"': '"',
  '\\': '\\',
  b: '\b',
  f: '\f',
};
/**
 * Skips whitespace, commas and `;` comments, then captures one token: a bracket, a quote or a bare word. Of a string it
 * matches only the opening quote, because a pattern for the whole string would overflow the stack on long strings.
 */
const TOKEN = /[\s,]*(?:;[^\n]*\s*)*(["[\]{}()]|[^\s,[\]{}()"]+)?/y;
/** The suffix N marks a big integer in EDN. */
const NUMBER = /^[+-]?\d+(\.\d+)?N?$/;

/**
 * Parses a text that holds exactly one value.
 * @throws HistoryError
 */
export function parseEdn(text: string): Edn {
  const reader = new Reader(text);
  const value = reader.value(reader.token(), 0);
  if (reader.token() !== undefined) throw malformed('more than one value');
  return value;
}

class Reader {
  private offset = 0;

  constructor(private readonly text: string) {}

  /** Returns the next token, or undefined at the end of the text. */
  token(): string | undefined {
    TOKEN.lastIndex = this.offset;
    const found = TOKEN.exec(this.text);
    this.offset = TOKEN.lastIndex;
    return found?.[1] === '"' ? this.string() : found?.[1];
  }

  /** Reads the string whose opening quote was just read. Returns it with both quotes. */
  private string(): string {
    const start = this.offset - 1;
    for (; this.offset < this.text.length; this.offset++) {
      const character = this.text[this.offset];
      if (character === '"') return this.text.slice(start, ++this.offset);
      if (character === '\\') this.offset++;
    }
    throw malformed('unterminated string');
  }

  /** Parses the value that begins with `token`, which was just read. */
  value(token: string | undefined, depth: number): Edn {
    if (token === undefined) throw malformed('unexpected end of input');
    if (depth > NESTING_MAX) throw malformed('nested too deeply');
    if (token === '{') return mapOf(this.sequence('}', depth));
    if (token === '[') return this.sequence(']', depth);
    if (token === '(') return this.sequence(')', depth);
    if (']})'.includes(token)) throw malformed(`unexpected ${token}`);
    if (token.startsWith('"')) return new EdnString(decodeString(token));
    if (token === 'nil') return null;
    return NUMBER.test(token) ? new EdnNumber(canonical(token)) : token;
  }

  private sequence(end: string, depth: number): Edn[] {
    const items: Edn[] = [];
    for (let token = this.token(); token !== end; token = this.token())
      items.push(this.value(token, depth + 1));
    return items;
  }
}

function mapOf(items: readonly Edn[]): Edn {
  if (items.length % 2 === 1) throw malformed('a map key has no value');
  const map = new Map<Edn, Edn>();
  for (let i = 0; i < items.length; i += 2) map.set(items[i] ?? null, items[i + 1] ?? null);
  return map;
}

/** Returns the same text for equal numbers: 7 for +007.0 and for 7N. */
function canonical(token: string): string {
  const [whole = '', fraction = ''] = token.replace(/^[+-]/, '').replace('N', '').split('.');
  const digits = whole.replace(/^0+(?=\d)/, '');
  let places = fraction.length;
  while (fraction[places - 1] === '0') places--;
  const text = places === 0 ? digits : `${digits}.${fraction.slice(0, places)}`;
  return token.startsWith('-') && text !== '0' ? `-${text}` : text;
}

/** Decodes a string token, which includes its quotes. */
function decodeString(token: string): string {
  // JSON has the same escapes, and `\/` in addition. Its parser is much faster on a string with many of them.
  if (token.includes('\\') && !token.includes('\\/')) {
    try {
      return JSON.parse(token) as string;
    } catch {
      // A raw control character, which EDN allows, or an unknown escape, which unescape() reports.
    }
  }
  return unescape(token.slice(1, -1));
}

function unescape(text: string): string {
  return text.replace(/\\(u[0-9a-fA-F]{4}|.)/g, (_, escape: string) => {
    if (escape.length > 1) return String.fromCharCode(Number.parseInt(escape.slice(1), 16));
    const character = ESCAPES[escape];
    if (character === undefined) throw malformed(`unknown escape \\${escape}`);
    return character;
  });
}
