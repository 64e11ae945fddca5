/** Collects the headers of a request, and finds out whether they are well formed (RFC 9113, 8.2 and 8.3). */
import { STATIC_TABLE } from './hpack-tables.js';

/** The size overhead of each header, in addition to its name and value. */
const ENTRY_BYTES = 32;
const REQUEST_PSEUDO_HEADERS = new Set([':method', ':scheme', ':path', ':authority', ':protocol']);
/** Connection-specific headers of HTTP/1.1, which HTTP/2 forbids. */
const CONNECTION_HEADERS = new Set([
  'connection',
  'keep-alive',
  'proxy-connection',
  'transfer-encoding',
  'upgrade',
]);
/** Names that are known to be valid and need no further check. */
const KNOWN_VALID_NAMES = new Set(
  STATIC_TABLE.map(([name]) => name).filter((name) => !name.startsWith(':') && !CONNECTION_HEADERS.has(name)),
);
/** Matches uppercase letters, spaces, control characters and non-ASCII characters. */
const BAD_NAME = /[^!-9;-@[-~]/;
const BAD_VALUE = /[\0\r\n]/;

export class HeaderFields {
  readonly map = new Map<string, string>();
  /** The size of the headers as RFC 9113 counts it (6.5.2), whatever their size on the wire. */
  bytes = 0;
  #isMalformed = false;
  #hasRegular = false;
  #hasPseudo = false;

  add(name: string, value: string): void {
    this.bytes += name.length + value.length + ENTRY_BYTES;
    if (name.startsWith(':')) {
      this.#hasPseudo = true;
      if (this.#hasRegular || !REQUEST_PSEUDO_HEADERS.has(name) || this.map.has(name))
        this.#isMalformed = true;
    } else {
      this.#hasRegular = true;
      if (!KNOWN_VALID_NAMES.has(name) && !isValidHeader(name, value)) this.#isMalformed = true;
    }
    if (BAD_VALUE.test(value)) this.#isMalformed = true;
    this.map.set(name, value);
  }

  get isValidRequest(): boolean {
    const { map } = this;
    return !this.#isMalformed && map.has(':method') && map.has(':scheme') && (map.get(':path') ?? '') !== '';
  }

  get isValidTrailers(): boolean {
    return !this.#isMalformed && !this.#hasPseudo;
  }
}

function isValidHeader(name: string, value: string): boolean {
  if (name === 'te') return value === 'trailers';
  return name !== '' && !CONNECTION_HEADERS.has(name) && !BAD_NAME.test(name);
}
