/**
 * Reads JSON of any depth in linear time and without recursion. The depth limit of JSON.parse() and JSON.stringify()
 * depends on the JavaScript engine and its stack size, so replicas could get different results for the same value. The
 * state machine therefore uses this file instead, and so does code that reads kvd's stored records (the JSON values
 * that describe jobs, schedules and the like). No I/O.
 */

/** `open` and `close` are brackets or braces. `name` is the name of an object's member (field). */
type Token = 'open' | 'close' | 'name' | 'scalar';
/** `depth` is the number of arrays and objects around the token. */
type Visitor = (token: Token, start: number, end: number, depth: number) => void;

const NUMBER_OR_LITERAL = /-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null/y;
/** A run of ordinary characters in a string: anything but `"`, a backslash or a control character. */
const UNESCAPED = /[ !#-[\]-\uffff]*/y;
const ESCAPE = /\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4})/y;
const NO_MATCH = -1;

/** Visits the tokens in order. Returns false if the text is not exactly one JSON value. */
function scan(text: string, visit: Visitor): boolean {
  // The closing bracket of each array or object that is still open, innermost last.
  const closers: string[] = [];
  let at = skipWhitespace(text, 0);
  for (;;) {
    if (closers.at(-1) === '}') {
      const end = endOfString(text, at);
      if (end === NO_MATCH) return false;
      visit('name', at, end, closers.length);
      at = skipWhitespace(text, end);
      if (text[at] !== ':') return false;
      at = skipWhitespace(text, at + 1);
    }
    const first = text[at];
    if (first === '{' || first === '[') {
      visit('open', at, at + 1, closers.length);
      closers.push(first === '{' ? '}' : ']');
      at = skipWhitespace(text, at + 1);
      // Unless the array or object is empty, go on with its first item.
      if (text[at] !== closers.at(-1)) continue;
    } else {
      const end = first === '"' ? endOfString(text, at) : endOf(NUMBER_OR_LITERAL, text, at);
      if (end === NO_MATCH) return false;
      visit('scalar', at, end, closers.length);
      at = skipWhitespace(text, end);
    }
    while (closers.length > 0 && text[at] === closers.at(-1)) {
      closers.pop();
      visit('close', at, at + 1, closers.length);
      at = skipWhitespace(text, at + 1);
    }
    if (closers.length === 0) return at === text.length;
    if (text[at] !== ',') return false;
    at = skipWhitespace(text, at + 1);
  }
}

function skipWhitespace(text: string, start: number): number {
  let at = start;
  while (text[at] === ' ' || text[at] === '\n' || text[at] === '\r' || text[at] === '\t') at += 1;
  return at;
}

function endOf(pattern: RegExp, text: string, start: number): number {
  pattern.lastIndex = start;
  return pattern.test(text) ? pattern.lastIndex : NO_MATCH;
}

function endOfString(text: string, start: number): number {
  if (text[start] !== '"') return NO_MATCH;
  let at = start + 1;
  while (at !== NO_MATCH) {
    at = endOf(UNESCAPED, text, at);
    if (text[at] === '"') return at + 1;
    at = endOf(ESCAPE, text, at);
  }
  return NO_MATCH;
}

/** How deeply arrays and objects are nested: 0 for a scalar. Null if the text is not JSON. */
export function jsonDepth(text: string): number | null {
  let deepest = 0;
  const isValid = scan(text, (token, _start, _end, depth) => {
    if (token === 'open') deepest = Math.max(deepest, depth + 1);
  });
  return isValid ? deepest : null;
}

/** The members of a JSON object, each as the text that was written. Empty if the text is not a JSON object. */
export function jsonMembers(text: string): Map<string, string> {
  const members = new Map<string, string>();
  if (text[skipWhitespace(text, 0)] !== '{') return members;
  let name = '';
  // Where the current member's value begins, if it is an array or an object.
  let valueStart = 0;
  const isValid = scan(text, (token, start, end, depth) => {
    if (depth !== 1) return;
    if (token === 'name') name = JSON.parse(text.slice(start, end)) as string;
    else if (token === 'open') valueStart = start;
    else members.set(name, text.slice(token === 'close' ? valueStart : start, end));
  });
  return isValid ? members : new Map();
}

/** The inverse of jsonMembers(). Members whose text is undefined are left out. */
export function joinJsonMembers(
  members: Iterable<readonly [name: string, json: string | undefined]>,
): string {
  // Unlike join(), `+` does not copy its operands. That keeps deeply nested objects linear.
  let text = '';
  for (const [name, json] of members)
    if (json !== undefined) text += `${text === '' ? '' : ','}${JSON.stringify(name)}:${json}`;
  return `{${text}}`;
}

/** Returns a member's JSON if it is a non-negative integer. */
export function ifNonNegativeInteger(json: string | undefined): string | undefined {
  const number = Number(json);
  return Number.isSafeInteger(number) && number >= 0 ? json : undefined;
}

/** The JSON of a member, if it is a string. */
export function ifString(json: string | undefined): string | undefined {
  return json?.startsWith('"') === true ? json : undefined;
}

/** kvd reads no field of its stored records that is inside more than this many arrays and objects. */
const RECORD_DEPTH_MAX = 2;
/** A text of at most this length has at most 64 levels of nesting, which JSON.parse() handles in every engine. */
const SHORT_TEXT = 128;

/**
 * Parses one of kvd's own stored records. Arrays and objects nested deeper than RECORD_DEPTH_MAX may come back empty.
 * Undefined if the text is not JSON.
 */
export function parseRecordJson(text: string): unknown {
  // An absent field is common, and an exception is slow.
  if (text === '') return undefined;
  if (text.length <= SHORT_TEXT) {
    try {
      return JSON.parse(text);
    } catch {
      return undefined;
    }
  }
  // Copy the text without the contents of deeper containers: `{"a":{"b":[1]}}` becomes `{"a":{"b":[]}}`.
  let shallow = '';
  let copiedTo = 0;
  const isValid = scan(text, (token, start, end, depth) => {
    if (depth !== RECORD_DEPTH_MAX) return;
    if (token === 'open') shallow += text.slice(copiedTo, end);
    else if (token === 'close') copiedTo = start;
  });
  return isValid ? JSON.parse(shallow + text.slice(copiedTo)) : undefined;
}

/**
 * An array or an object that rewrite() is still reading. `items` and `members` hold the JSON text of the values
 * read so far, and `name` is the member being read. `members` is a plain object, so that its order is that of
 * JSON.parse(): integer names first.
 */
type Container =
  | { readonly type: 'array'; items: string }
  | { readonly type: 'object'; readonly members: Record<string, string>; name: string };

/** What `JSON.stringify(JSON.parse(text))` returns, at any depth. Null if the text is not JSON. */
export function canonicalJson(text: string): string | null {
  return rewrite(text, (scalar) => JSON.stringify(JSON.parse(scalar)), Object.entries);
}

/** The text with the members of each object sorted by name. Its scalars stay as they are written. Null if the text is not JSON. */
export function sortedJson(text: string): string | null {
  return rewrite(
    text,
    (scalar) => scalar,
    (members) => Object.entries(members).sort(([a], [b]) => (a < b ? -1 : 1)),
  );
}

function rewrite(
  text: string,
  scalarOf: (json: string) => string,
  entriesOf: (members: Record<string, string>) => [name: string, json: string][],
): string | null {
  const root: Container = { type: 'array', items: '' };
  const openContainers: Container[] = [root];
  const add = (json: string): void => {
    const parent = openContainers.at(-1) as Container;
    if (parent.type === 'object') parent.members[parent.name] = json;
    else parent.items += parent.items === '' ? json : `,${json}`;
  };
  const isValid = scan(text, (token, start, end) => {
    const current = openContainers.at(-1) as Container;
    switch (token) {
      case 'open':
        openContainers.push(text[start] === '[' ? { type: 'array', items: '' } : emptyObject());
        return;
      case 'name':
        if (current.type === 'object') current.name = JSON.parse(text.slice(start, end)) as string;
        return;
      case 'scalar':
        return add(scalarOf(text.slice(start, end)));
      case 'close':
        openContainers.pop();
        add(current.type === 'array' ? `[${current.items}]` : joinJsonMembers(entriesOf(current.members)));
    }
  });
  return isValid ? root.items : null;
}

function emptyObject(): Container {
  return { type: 'object', members: Object.create(null) as Record<string, string>, name: '' };
}
