/**
 * Reads JSON that people write by hand, with jsonc-parser in its strict mode. Unlike JSON.parse, that library gives the
 * position of each value and of an error. No I/O.
 */
import type { ParseErrorCode, printParseErrorCode } from 'jsonc-parser';
import { JSON_DEPTH_MAX } from '../limits.js';
// oxlint-disable-next-line import/default -- it is the `export =` of a CommonJS module
import libraries from '../text/libraries.cjs';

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

/** A value. Its text is between the offsets `start` and `end`. */
export interface JsonNode {
  readonly type: 'object' | 'array' | 'scalar';
  readonly start: number;
  readonly end: number;
  /** Counted from 1. For a member of an object, the line of its name. */
  readonly line: number;
  /** Set for a member of an object. */
  readonly name: string | undefined;
  /** The members of an object, or the items of an array. */
  readonly children: readonly JsonNode[];
}

/** Bounds the memory for the nodes of one document, which take about 100 bytes each. */
const JSON_VALUES_MAX = 4_000_000;
const NO_CHILDREN: readonly JsonNode[] = [];

const REASONS: Partial<Record<ReturnType<typeof printParseErrorCode>, string>> = {
  PropertyNameExpected: 'expected a name in double quotes',
  ValueExpected: 'expected a value',
  ColonExpected: 'expected a colon',
  CommaExpected: 'expected a comma',
  CloseBraceExpected: 'expected a comma or }',
  CloseBracketExpected: 'expected a comma or ]',
  InvalidCommentToken: 'JSON does not allow comments',
  UnexpectedEndOfString: 'unterminated string; write a line break inside a string as \\n',
  InvalidUnicode: '\\u is not followed by four hex digits; write a backslash as \\\\',
  InvalidEscapeCharacter: 'invalid escape in a string; write a backslash as \\\\',
  InvalidCharacter: 'control character in a string; write a tab as \\t',
};

/**
 * Parses one JSON value. Uses JSON.parse, and the much slower library only to explain a failure.
 * @throws JsonError
 */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    const [first, second] = jsonDocuments(text);
    if (first === undefined) throw new JsonError(1, 1, 'the input is empty');
    throw second === undefined ? error : errorAt(text, second.start, second.line, 'more than one value');
  }
}

/**
 * Yields the values that follow each other in a text: JSON Lines, or pretty-printed values that span many lines.
 * @throws JsonError
 */
export function* jsonDocuments(text: string): Generator<JsonNode, void> {
  for (
    let found = readDocument(text, 0, 1);
    found;
    found = readDocument(text, found.root.end, found.lastLine)
  )
    yield found.root;
}

/** Reads the first value after the offset `from`, which is in `firstLine`. Undefined if only white space follows. */
function readDocument(
  text: string,
  from: number,
  firstLine: number,
): { readonly root: JsonNode; readonly lastLine: number } | undefined {
  type Beginning = Pick<JsonNode, 'start' | 'line' | 'name'>;
  const open: { readonly beginning: Beginning; readonly children: JsonNode[] }[] = [];
  let member: Pick<JsonNode, 'line' | 'name'> | undefined;
  let count = 0;
  let document: ReturnType<typeof readDocument>;

  // The library counts offsets and lines from `from`.
  const refuse = (offset: number, line: number, why: string): never => {
    throw errorAt(text, from + offset, firstLine + line, why);
  };
  const begin = (offset: number, line: number): Beginning => {
    if (++count > JSON_VALUES_MAX) refuse(offset, line, `more than ${JSON_VALUES_MAX} values`);
    const beginning = { start: from + offset, line: member?.line ?? firstLine + line, name: member?.name };
    member = undefined;
    return beginning;
  };
  const add = (node: JsonNode, line: number): void => {
    const parent = open.at(-1);
    if (parent === undefined) document = { root: node, lastLine: firstLine + line };
    else parent.children.push(node);
  };
  const onBegin = (offset: number, _length: number, line: number): void => {
    if (open.length === JSON_DEPTH_MAX) refuse(offset, line, `more than ${JSON_DEPTH_MAX} levels of nesting`);
    open.push({ beginning: begin(offset, line), children: [] });
  };
  const onEnd = (type: 'object' | 'array', offset: number, length: number, lastLine: number): void => {
    // The library reports the end of the text as the end of what is open, and the error only afterward.
    if (length === 0) return;
    const { beginning, children } = open.pop() as (typeof open)[number];
    const { start, line, name } = beginning;
    // The copy has no spare capacity.
    add({ type, start, end: from + offset + length, line, name, children: children.slice() }, lastLine);
  };
  libraries.jsonc().visit(
    text.slice(from),
    {
      onObjectBegin: onBegin,
      onArrayBegin: onBegin,
      onObjectEnd: (offset, length, line) => onEnd('object', offset, length, line),
      onArrayEnd: (offset, length, line) => onEnd('array', offset, length, line),
      onObjectProperty: (name, _offset, _length, line) => {
        member = { name, line: firstLine + line };
      },
      onLiteralValue: (_value, offset, length, lastLine) => {
        const { start, line, name } = begin(offset, lastLine);
        add({ type: 'scalar', start, end: start + length, line, name, children: NO_CHILDREN }, lastLine);
      },
      onError: (code, offset, length, line) => {
        // What follows the value is the next document.
        if (document === undefined)
          refuse(
            offset,
            line,
            reasonOf(code, text.slice(from + offset, from + offset + Math.min(length, 20))),
          );
      },
    },
    { disallowComments: true, allowEmptyContent: true },
  );
  return document;
}

function reasonOf(code: ParseErrorCode, token: string): string {
  const reason = REASONS[libraries.jsonc().printParseErrorCode(code)];
  // A character that is invisible, or looks like another one, is shown by its code.
  const shown = token.replace(/[^ -~\p{L}]/gu, (character) => {
    return `<U+${(character.codePointAt(0) as number).toString(16).toUpperCase().padStart(4, '0')}>`;
  });
  if (reason === undefined) return `unexpected ${shown}`;
  return reason.startsWith('expected') ? `${reason}, found ${shown || 'the end of the input'}` : reason;
}

function errorAt(text: string, offset: number, line: number, why: string): JsonError {
  return new JsonError(line, offset - text.slice(0, offset).lastIndexOf('\n'), why);
}
