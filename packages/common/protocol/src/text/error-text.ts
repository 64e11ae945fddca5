/**
 * Turns a thrown value and its causes into text for messages and log lines. Node.js often has the real reason only in
 * `cause` (fetch) or in `errors` (a host with several addresses). No I/O. `errorMessage()` and `errorReport()` never
 * throw.
 */
import { inspect } from 'node:util';

/** The maximum number of errors described from a chain or tree of causes. */
const ERRORS_MAX = 12;
/** When several messages are joined, each is cut to this length, so that a long one does not push out the others. */
const MESSAGE_LENGTH_MAX = 1_000;
/** Bounds the walk along `cause`, which may form a cycle, or be generated endlessly by a getter. */
const CHAIN_LINKS_MAX = 100_000;
const ERROR_TAGS: ReadonlySet<string> = new Set(['[object Error]', '[object DOMException]']);
const UNREADABLE = 'an error that cannot be described';

/** The message of an error, without its causes. */
export function messageOf(error: unknown): string {
  return isError(error) ? error.message : String(error);
}

/** The message of an error, followed by those of its causes: `fetch failed: connect ECONNREFUSED 127.0.0.1:80`. */
export function errorMessage(thrown: unknown): string {
  try {
    return describe(thrown, new Set());
  } catch {
    // A getter or a proxy has thrown.
    return UNREADABLE;
  }
}

/**
 * As `error.stack`, with the causes in the first line. That line survives when the text is cut off or shown in a list.
 */
export function errorReport(thrown: unknown): string {
  try {
    if (!isError(thrown)) return errorMessage(thrown);
    const message = errorMessage(thrown);
    const name = String(thrown.name);
    const head = message === name ? name : `${name}: ${message}`;
    return `${head}${stackFramesOf(thrown)}`;
  } catch {
    return UNREADABLE;
  }
}

/** `instanceof` is not enough: node:vm contexts and test runners have their own Error class. */
export function isError(thrown: unknown): thrown is Error {
  return thrown instanceof Error || ERROR_TAGS.has(Object.prototype.toString.call(thrown));
}

function stackFramesOf({ stack, message }: Error): string {
  if (typeof stack !== 'string') return '';
  // Look for the `at …` lines only after the message, which may itself quote another stack.
  const messageAt = stack.indexOf(message);
  const rest = messageAt < 0 ? stack : stack.slice(messageAt + String(message).length);
  const start = rest.search(/\n\s+at /);
  return start < 0 ? '' : rest.slice(start);
}

/** `seen` holds the errors described so far, to stop at a cycle and at ERRORS_MAX. */
function describe(thrown: unknown, seen: Set<unknown>): string {
  const isOutermost = seen.size === 0;
  seen.add(thrown);
  const own = ownMessage(thrown);
  const causes: string[] = [];
  for (const cause of causesOf(thrown)) {
    if (seen.has(cause)) continue;
    if (seen.size >= ERRORS_MAX) {
      causes.push(`… ${shorten(ownMessage(rootCauseOf(cause)))}`);
      break;
    }
    const text = describe(cause, seen);
    // A wrapping error often quotes the message of its cause.
    if (!own.includes(text) && !causes.includes(text)) causes.push(text);
  }
  if (causes.length === 0) {
    const text = own === '' && isError(thrown) ? String(thrown.name) : own;
    return isOutermost ? text : shorten(text);
  }
  return own === '' ? causes.join('; ') : `${shorten(own)}: ${causes.join('; ')}`;
}

/** The end of a chain of causes that is too long to describe. */
function rootCauseOf(thrown: unknown): unknown {
  let root = thrown;
  for (let links = 0; links < CHAIN_LINKS_MAX && isError(root) && root.cause !== undefined; links += 1)
    root = root.cause;
  return root;
}

function ownMessage(thrown: unknown): string {
  if (typeof thrown === 'string') return thrown;
  if (!isError(thrown)) return inspect(thrown, { breakLength: Number.POSITIVE_INFINITY });
  const message = typeof thrown.message === 'string' ? thrown.message : inspect(thrown.message);
  const { code } = thrown as { readonly code?: unknown };
  // The messages of kvd's own errors already convey their codes.
  if (typeof code !== 'string' || code.startsWith('KVD_') || message.includes(code)) return message;
  return message === '' ? code : `${message} (${code})`;
}

/** `error` and `suppressed` are the fields of a SuppressedError, which `using` throws if disposal fails too. */
function causesOf(thrown: unknown): readonly unknown[] {
  if (!isError(thrown)) return [];
  const { cause, errors, error, suppressed } = thrown as unknown as Record<string, unknown>;
  const aggregated: readonly unknown[] = Array.isArray(errors) ? errors.slice(0, ERRORS_MAX + 1) : [];
  const disposal = thrown.name === 'SuppressedError' ? [error, suppressed] : [];
  return [...aggregated, ...disposal, cause].filter((each) => each !== undefined && each !== null);
}

function shorten(message: string): string {
  const line = message.slice(0, 2 * MESSAGE_LENGTH_MAX).replace(/\s+/g, ' ');
  return line.length > MESSAGE_LENGTH_MAX ? `${line.slice(0, MESSAGE_LENGTH_MAX)}…` : line;
}
