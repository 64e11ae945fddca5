/**
 * Parses and executes the statements of `kvctl run` scripts and of `kvctl shell`, such as `PUT a 1`, `GET a` and
 * `EXPECT 1`. A statement is called an operation. Each has one row in OPERATIONS with its syntax and implementation, so
 * a line means the same in a script and in the shell. Never prints and never exits.
 */
import {
  type Bytes,
  compare,
  type KvdClient,
  KvdError,
  op,
  type PutOptions,
  type WatchEvent,
} from '@kvd/client';
import { bytesField, type JsonFields, parseInt64, type TxnParts } from '@kvd/store-protocol';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseInteger } from '../cli/option-kinds.js';
import { type Context, defined } from '../context.js';
import { CliError, usage } from '../errors.js';
import { type Encoding, parseBytes, plural, printable } from '../io/bytes.js';
import { eventFields, eventText, txnFields, txnText } from '../io/entries.js';
import { parseTxnText } from './txn-text.js';
import { readWords, type Word } from './words.js';

const SLEEP_MS_MAX = 3_600_000;
/** Limit for one WATCH, whose result is a line held in memory. `kvctl watch` has no such limit. */
const WATCH_EVENTS_MAX = 10_000;

/** Limit for one SCAN, whose result is a line held in memory. `kvctl scan` has no such limit. */
const SCAN_ENTRIES_MAX = 10_000;

/** Matches TXN with JSON, which must keep its quotes and is not split into words. */
const TXN_LINE = /^\s*txn\s+(\{.*)$/is;

/** A line that is not a valid operation. `message` gives the reason. */
export class OperationError extends Error {
  override name = 'OperationError';
}

/**
 * Parses one operand. An omitted operand is empty. `isNone` is true for the unquoted keyword NONE, which means "no such
 * key".
 */
type Operand<T> = (word: string, context: { op: string; encoding: Encoding; isNone: boolean }) => T;

/** Parses a key or value: the text as the user wrote it, or the bytes that it stands for with --hex or --base64. */
const bytes: Operand<Bytes> = (word, { encoding }) =>
  encoding === 'text' ? word : parseBytes(word, encoding);
const bytesOrNone: Operand<Bytes | null> = (word, context) => (context.isNone ? null : bytes(word, context));
const int64: Operand<bigint> = (word, { op }) => {
  const number = parseInt64(word);
  if (number === null) throw usage(`${op}: '${word}' is not a 64-bit integer`);
  return number;
};
const transaction: Operand<TxnParts> = (word, { op, encoding }) => {
  try {
    return parseTxnText(word, encoding);
  } catch (error) {
    throw error instanceof KvdError || error instanceof CliError ? usage(`${op}: ${error.message}`) : error;
  }
};

/** The result of an operation. */
interface ScriptResult {
  /** The fields of its JSON output. The caller adds the line number and the duration. */
  readonly json: JsonFields;
  /** The human-readable form. May be empty. */
  readonly text: string;
  /** Why the comparison of an EXPECT or CAS (compare-and-swap) failed. Otherwise empty. */
  readonly mismatch: string;
}

const scriptResult = (json: JsonFields, text: string, mismatch = ''): ScriptResult => ({
  json,
  text,
  mismatch,
});

interface OperationDefinition<A = JsonFields> {
  /** The operands as HELP shows them. Those in brackets may be left out. */
  readonly syntax: string;
  readonly summary: string;
  /** The parser of each operand, in the order in which the operands are typed. */
  readonly operands: { readonly [N in keyof A]: Operand<A[N]> };
  readonly run: (operands: A, executor: ScriptExecutor) => Promise<ScriptResult>;
}

/** Type-checks a row against its own operands, then erases their types so that all rows fit into one map. */
const operation = <A>(row: OperationDefinition<A>): OperationDefinition =>
  row as unknown as OperationDefinition;

/** All operations by name, in the order in which the shell's HELP lists them. */
export const OPERATIONS = new Map<string, OperationDefinition>(
  Object.entries({
    PUT: operation({
      syntax: 'key value',
      summary: 'store a value',
      operands: { key: bytes, value: bytes },
      run: async ({ key, value }, { client, writeOptions }) => {
        const { revision } = await client.put(key, value, writeOptions);
        return scriptResult({ revision }, `revision ${revision}`);
      },
    }),
    GET: operation({
      syntax: 'key',
      summary: 'read a value',
      operands: { key: bytes },
      run: async ({ key }, executor) => {
        // Set first, so that an EXPECT does not see an older value if this GET throws.
        executor.lastGet = { type: 'none', reason: 'the preceding GET failed' };
        const value = (await executor.client.get(key, executor.readOptions))?.value ?? null;
        executor.lastGet = { type: 'read', value };
        return value === null
          ? scriptResult({ value }, '(absent)')
          : scriptResult(bytesField('value', value), printable(value));
      },
    }),
    DELETE: operation({
      syntax: 'key',
      summary: 'delete a key (also DEL)',
      operands: { key: bytes },
      run: async ({ key }, { client, writeOptions }) => {
        const result = await client.delete(key, writeOptions);
        return scriptResult(
          { ...result },
          result.deleted === 0 ? 'was absent' : `deleted, revision ${result.revision}`,
        );
      },
    }),
    SCAN: operation({
      syntax: '[prefix]',
      summary: 'list the keys that begin with prefix, with their values',
      operands: { prefix: bytes },
      run: async ({ prefix }, { client, readOptions }) => {
        const found = await client.list({ prefix, limit: SCAN_ENTRIES_MAX, ...readOptions });
        const entries = found.map(({ keyBytes, value }) => ({
          ...bytesField('key', keyBytes),
          ...bytesField('value', value),
        }));
        const lines = found.map(({ keyBytes, value }) => `\n  ${printable(keyBytes)}\t${printable(value)}`);
        return scriptResult({ count: found.length, entries }, `${found.length} entries${lines.join('')}`);
      },
    }),
    CAS: operation({
      syntax: 'key old new',
      summary: 'store new if the value is old (NONE: if there is no such key)',
      operands: { key: bytes, old: bytesOrNone, value: bytes },
      run: async ({ key, old, value }, { client, readOptions, writeOptions }) => {
        const condition = old === null ? compare.absent(key) : compare.value(key, '=', old);
        const { revision, succeeded: swapped } = await client
          .txn()
          .if(condition)
          .then(op.put(key, value))
          .commit(writeOptions);
        if (swapped) return scriptResult({ swapped, revision }, `revision ${revision}`);
        // Read the value for the message; it may have changed by now. The transaction does not return it, because a
        // value may be larger than a transaction result allows.
        const found = await client.get(key, readOptions);
        const mismatch = `${typeof key === 'string' ? key : printable(key)} is not ${quoted(old)} but ${quoted(found?.value)}`;
        return scriptResult({ swapped, revision }, `not swapped: ${mismatch}`, mismatch);
      },
    }),
    ADD: operation({
      syntax: 'key number',
      summary: 'add to an integer value',
      operands: { key: bytes, delta: int64 },
      run: async ({ key, delta }, { client, writeOptions }) => {
        const { revision, value } = await client.add(key, delta, writeOptions);
        return scriptResult({ revision, value: value.toString() }, `${value}, revision ${revision}`);
      },
    }),
    TXN: operation({
      syntax: '{"if":[…],…}',
      summary: 'run a transaction in JSON, which takes the rest of the line',
      operands: { parts: transaction },
      run: async ({ parts }, { client, writeOptions }) => {
        const result = await client.transact(parts, writeOptions);
        return scriptResult(txnFields(result), txnText(result));
      },
    }),
    WATCH: operation<{ prefix: Bytes; count: number }>({
      syntax: 'prefix [n]',
      summary: 'wait for n events [1] of keys that begin with prefix, since the last WATCH',
      operands: { prefix: bytes, count: (word) => parseInteger('WATCH', word || '1', 1, WATCH_EVENTS_MAX) },
      run: async ({ prefix, count }, executor) => {
        const events = await executor.nextEvents(prefix, count);
        const lines = events.map((event) => `\n  ${event.modRevision}\t${eventText(event)}`);
        return scriptResult(
          { count: events.length, events: events.map(eventFields) },
          `${plural(events.length, 'event')}${lines.join('')}`,
        );
      },
    }),
    EXPECT: operation({
      syntax: 'value',
      summary: "check that the last GET found this value; NONE: no key ('NONE' in quotes is a value)",
      operands: { value: bytesOrNone },
      run: async ({ value }, { lastGet }) => {
        const expectedField = operandField('value', value ?? 'NONE');
        if (lastGet.type === 'none')
          return scriptResult({ ...expectedField, ok: false }, lastGet.reason, lastGet.reason);
        const lastValue = lastGet.value;
        const equalsLastGet = (typed: Bytes | null): boolean =>
          typed === null || lastValue === null ? typed === lastValue : Buffer.from(typed).equals(lastValue);
        if (equalsLastGet(value)) return scriptResult({ ...expectedField, ok: true }, 'as expected');
        // In quotes, '\n' is a backslash and an n, as in a shell. Give a hint if the user meant a newline.
        const hint =
          typeof value === 'string' && equalsLastGet(value.replaceAll('\\n', '\n'))
            ? `; a newline is written $'\\n'`
            : '';
        const mismatch = `expected ${quoted(value)}, found ${quoted(lastValue)}${hint}`;
        return scriptResult(
          {
            ...expectedField,
            ok: false,
            ...(lastValue === null ? { found: null } : bytesField('found', lastValue)),
          },
          mismatch,
          mismatch,
        );
      },
    }),
    SLEEP: operation<{ ms: number }>({
      syntax: 'ms',
      summary: 'wait for this many milliseconds',
      operands: { ms: (word) => parseInteger('SLEEP', word, 0, SLEEP_MS_MAX) },
      run: ({ ms }, { readOptions }) => sleep(ms, scriptResult({}, ''), readOptions),
    }),
  }),
);

/** A parsed statement, such as { op: 'PUT', key: 'a', value: '1' }. Its row in OPERATIONS names the operands. */
export type ScriptOperation = {
  readonly op: string;
  readonly key?: Bytes;
  readonly prefix?: Bytes;
} & JsonFields;

/** Parses a line. Null for a blank line or a comment. @throws OperationError, WordsError */
export function parseLine(line: string, encoding: Encoding = 'text'): ScriptOperation | null {
  const [, json] = TXN_LINE.exec(line) ?? [];
  if (json !== undefined) return parseOperation(['TXN', json], encoding);
  const words = readWords(line);
  if (words.length === 0) return null;
  return parseOperation(
    words.map(({ text }) => text),
    encoding,
    words,
  );
}

/**
 * Parses a statement from its words: the name of the operation, and then the operands (its arguments).
 *
 * @param parsedWords the same words, including the operation's name, with whether each was quoted
 * @throws OperationError that describes the problem
 */
export function parseOperation(
  [name = '', ...operandWords]: readonly string[],
  encoding: Encoding = 'text',
  parsedWords: readonly Word[] = [],
): ScriptOperation {
  const op = name.toUpperCase().replace(/^DEL$/, 'DELETE');
  const row = OPERATIONS.get(op);
  if (row === undefined) throw new OperationError(`unknown operation '${name}'`);
  const syntaxWords = row.syntax.split(' ');
  const isTooFew = operandWords.length < syntaxWords.filter((word) => !word.startsWith('[')).length;
  if (isTooFew || operandWords.length > syntaxWords.length) {
    const usageText = op === 'TXN' ? '{"if":[…],"then":[…],"else":[…]}' : row.syntax;
    throw new OperationError(`too ${isTooFew ? 'few' : 'many'} arguments; usage: ${op} ${usageText}`);
  }
  try {
    const operands = Object.entries(row.operands).map(([field, parseOperand], index) => {
      const word = operandWords[index] ?? '';
      return [
        field,
        parseOperand(word, { op, encoding, isNone: word === 'NONE' && !parsedWords[index + 1]?.isQuoted }),
      ];
    });
    return { op, ...Object.fromEntries(operands) };
  } catch (error) {
    throw error instanceof CliError ? new OperationError(error.message) : error;
  }
}

/** The leading fields of an operation's JSON output, whether it succeeded or failed. */
export function leadingFieldsOf({ op, key, prefix }: ScriptOperation): JsonFields {
  return {
    op,
    ...(key !== undefined && operandField('key', key)),
    ...(prefix !== undefined && operandField('prefix', prefix)),
  };
}

/** Formats an operation on one line. Words are decoded when they were typed as hex or base64. */
export function operationText({ op, ...operands }: ScriptOperation): string {
  if (op === 'TXN') return op;
  const words = Object.values(operands).map((typed) =>
    printable(typed instanceof Uint8Array ? typed : Buffer.from(String((typed as string | null) ?? 'NONE'))),
  );
  const line = [op, ...words].join(' ');
  return op === 'SCAN' ? line.trimEnd() : line;
}

/** The value that the last GET found (null if the key was absent), or why EXPECT has nothing to compare. */
type LastGet =
  | { readonly type: 'read'; readonly value: Uint8Array | null }
  | { readonly type: 'none'; readonly reason: string };

/** Runs one operation at a time, and keeps the state between them: the last GET and the position of WATCH. */
export class ScriptExecutor {
  lastGet: LastGet = { type: 'none', reason: 'there was no preceding GET' };
  /** The client options of the operation in progress: its abort signal. `writeOptions` adds the --reason. */
  readOptions: { readonly signal?: AbortSignal } = {};
  /** WATCH has shown or skipped all revisions up to this one. */
  private watchedThrough: number | undefined;

  /** `timeoutMs` is how long WATCH waits for its events. */
  constructor(
    readonly client: KvdClient,
    private readonly options: Pick<Context, 'timeoutMs' | 'changeOptions'>,
  ) {}

  get writeOptions(): PutOptions {
    return { ...this.readOptions, ...this.options.changeOptions };
  }

  /**
   * Returns the revision after which the next WATCH starts. The first call sets it to the current revision, so WATCH
   * sees all later changes, including those of this executor.
   */
  async begin(signal?: AbortSignal): Promise<number> {
    return (this.watchedThrough ??= await this.client.revision(defined({ signal })));
  }

  /** Runs an operation. Only one may run at a time. @throws KvdError when it fails */
  async execute(statement: ScriptOperation, signal?: AbortSignal): Promise<ScriptResult> {
    this.readOptions = defined({ signal });
    const result = await (OPERATIONS.get(statement.op) as OperationDefinition).run(statement, this);
    return { ...result, json: { ...leadingFieldsOf(statement), ...result.json } };
  }

  /**
   * Waits for `count` events under `prefix`. The next WATCH begins after the revision of the last event returned, so
   * any further events of that revision are skipped.
   */
  async nextEvents(prefix: Bytes, count: number): Promise<WatchEvent[]> {
    const { signal } = this.readOptions;
    const { timeoutMs } = this.options;
    const timeout = AbortSignal.timeout(timeoutMs);
    const events: WatchEvent[] = [];
    const startAfterRevision = await this.begin(signal);
    const watch = this.client.watch({
      prefix,
      fromRevision: startAfterRevision + 1,
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    try {
      for await (const event of watch) if (events.push(event) === count) break;
    } catch (error) {
      if (!timeout.aborted || signal?.aborted) throw error;
      throw new KvdError(
        'KVD_TIMEOUT',
        `${events.length} of ${count} events under ${quoted(prefix)} within ${timeoutMs} ms`,
      );
    }
    if (signal?.aborted) throw new KvdError('KVD_CLOSED', 'the watch was aborted');
    this.watchedThrough = events.at(-1)?.modRevision ?? startAfterRevision;
    return events;
  }
}

/** Formats a key or a value as a JSON field: the typed text, or the bytes that it stood for. */
function operandField(name: string, typed: Bytes): Readonly<Record<string, string>> {
  return typeof typed === 'string' ? { [name]: typed } : bytesField(name, typed);
}

/** Formats a value with quotes, because a value may be the word NONE. */
function quoted(value: string | Uint8Array | null | undefined): string {
  if (value === null || value === undefined) return 'no value';
  return `'${printable(Buffer.from(value))}'`;
}

/** The time since `startMs` in ms, rounded to one decimal. */
export function elapsedMs(startMs: number): number {
  return Math.round((performance.now() - startMs) * 10) / 10;
}
