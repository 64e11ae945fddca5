/**
 * Tab completion. Keys are completed the way a shell completes file names, both in `kvctl shell` and in the user's own
 * shell. `kvctl shell` also completes operations and commands.
 */
import type { KvdClient, ScanOptions } from '@kvd/client';
import { prefixEnd } from '@kvd/protocol';
import { isUtf8 } from 'node:buffer';
import { type Encoding, parseBytes } from '../io/bytes.js';
import { OPERATIONS } from '../script/operations.js';
import { splitWords, WordsError } from '../script/words.js';
import { COMMAND_NAMES } from './commands.js';

const COMPLETIONS_MAX = 50;
const SLASH = 0x2f;
/** Commands whose first operand is a key or a prefix. */
const KEY_COMMAND_NAMES = 'get put del delete scan count cas add watch log blame dump restore-keys'.split(
  ' ',
);
/** Options whose value is a key or a prefix. */
const KEY_OPTIONS = ['--prefix', '--key', '--from', '--to'];
const VALUE_OPTION =
  /^(-[eo]|--(endpoints|output|timeout|consistency|principal|reason|limit|last|revision|from-revision|if-unchanged-since|lease|if-revision))$/;

/** True when the next word is a key. `words` begins with the command. */
export function isBeforeKey(words: readonly string[]): boolean {
  const [command = '', ...rest] = words;
  if (!KEY_COMMAND_NAMES.includes(command.toLowerCase())) return false;
  if (KEY_OPTIONS.includes(rest.at(-1) ?? '')) return true;
  if (VALUE_OPTION.test(rest.at(-1) ?? '')) return false;
  return rest.every((word, index) => word.startsWith('-') || VALUE_OPTION.test(rest[index - 1] ?? ''));
}

/**
 * Returns the keys that start with `typed`, each truncated after the next slash, because a million keys may share that
 * prefix. Keys are formatted in `encoding`. Keys with control characters cannot be typed and are omitted.
 *
 * @throws CliError usage if `typed` is not valid in `encoding`
 */
export async function completeKeys(client: KvdClient, typed: string, encoding: Encoding): Promise<string[]> {
  // In base64 the first characters depend on the bytes that follow.
  if (encoding === 'base64') return [];
  const prefix = parseBytes(typed, encoding);
  const found: string[] = [];
  let from: Uint8Array | null = prefix;
  while (from !== null && found.length < COMPLETIONS_MAX) {
    const options: ScanOptions = { prefix, from, limit: 1, keysOnly: true, consistency: 'stale' };
    from = null;
    for await (const { keyBytes } of client.scan(options)) {
      const slash = keyBytes.indexOf(SLASH, prefix.length);
      const part = slash < 0 ? keyBytes : keyBytes.subarray(0, slash + 1);
      from = slash < 0 ? Buffer.concat([keyBytes, Buffer.of(0)]) : prefixEnd(part);
      const word = Buffer.from(part).toString(encoding === 'hex' ? 'hex' : 'utf8');
      if (encoding === 'hex' || (isUtf8(part) && !/\p{Cc}/u.test(word))) found.push(word);
    }
  }
  return found;
}

/** Operation names, in upper case as in scripts. */
export const OPERATION_NAMES = [...OPERATIONS.keys(), 'DEL'];
const BUILTIN_NAMES = ['COUNT', 'STATUS', 'HELP', 'EXIT', 'QUIT'];
/** Commands that only make sense outside of the shell. */
export const NOT_IN_SHELL = ['shell', 'completion'];
/** Matches the last word of a line, including its quotes. The final quote may be unterminated. */
const LAST_WORD = /(?:"(?:\\.|[^"\\])*(?:"|$)|'[^']*(?:'|$)|\\.|[^\s'"\\])*$/;

/** Returns the completions and the last word, in the form that readline expects. */
export async function completeLine(
  client: KvdClient,
  line: string,
  encoding: Encoding,
): Promise<[string[], string]> {
  const [typed = ''] = LAST_WORD.exec(line) ?? [];
  const words = wordsOf(line.slice(0, line.length - typed.length));
  if (words === null) return [[], typed];
  if (words.length === 0) return [namesStartingWith(typed), typed];
  if (words.length === 1) {
    const group = `${words[0]?.toLowerCase()} `;
    const names = COMMAND_NAMES.filter((name) => name.startsWith(`${group}${typed}`));
    if (names.length > 0) return [names.map((name) => name.slice(group.length)), typed];
  }
  const [word = ''] = wordsOf(typed) ?? wordsOf(`${typed}${typed.charAt(0)}`) ?? [];
  if (!isBeforeKey(words)) return [[], typed];
  const keys = await completeKeys(client, word, encoding);
  return [keys.map((key) => quotedLike(typed, key)).filter((key) => key.startsWith(typed)), typed];
}

/** Returns null if a quote is unterminated. */
function wordsOf(text: string): string[] | null {
  try {
    return splitWords(text);
  } catch (error) {
    if (error instanceof WordsError) return null;
    throw error;
  }
}

/** Quotes a key in the style that `typed` uses. The quote is left open if more may follow. */
function quotedLike(typed: string, key: string): string {
  const isComplete = !key.endsWith('/');
  if (typed.startsWith('"')) return `"${key.replaceAll(/["\\$`]/g, '\\$&')}${isComplete ? '"' : ''}`;
  if (typed.startsWith("'")) return `'${key}${isComplete ? "'" : ''}`;
  return key.replaceAll(/[\s'"\\]|^[#{[$]/g, '\\$&');
}

/** Returns the names that begin with `typed`, in the same case. */
function namesStartingWith(typed: string): string[] {
  const commands = COMMAND_NAMES.map((name) => name.split(' ')[0] ?? '').filter(
    (name) => !NOT_IN_SHELL.includes(name),
  );
  const isLower = typed !== '' && typed === typed.toLowerCase();
  const names = [...OPERATION_NAMES, ...BUILTIN_NAMES].map((name) => (isLower ? name.toLowerCase() : name));
  const isKnown = (name: string): boolean =>
    names.some((known) => known.toUpperCase() === name.toUpperCase());
  return [...names, ...new Set(commands.filter((name) => !isKnown(name)))].filter((name) =>
    name.toUpperCase().startsWith(typed.toUpperCase()),
  );
}
