/**
 * Tab completion. Keys are completed the way a shell completes file names, one slash-separated part at a time, both in
 * the interactive `kvctl shell` and in the user's own shell. `kvctl shell` also completes the first words of a line:
 * script statements such as GET and PUT (called operations), and kvctl subcommands such as `member list`.
 */
import type { KvdClient, ScanOptions } from '@kvd/client';
import { prefixEnd } from '@kvd/store-protocol';
import { isUtf8 } from 'node:buffer';
import { type Encoding, escaped, parseBytes } from '../io/bytes.js';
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
/** Matches the options that take the next word as a value that is not a key. */
const VALUE_OPTION =
  /^(-[eo]|--(endpoints|output|timeout|consistency|max-staleness|principal|reason|limit|last|revision|from-revision|if-unchanged-since|lease|if-revision))$/;

/** True when the next word is a key. `words` begins with the command. */
export function isBeforeKey(words: readonly string[]): boolean {
  const [command = '', ...rest] = words;
  if (!KEY_COMMAND_NAMES.includes(command.toLowerCase())) return false;
  if (KEY_OPTIONS.includes(rest.at(-1) ?? '')) return true;
  if (VALUE_OPTION.test(rest.at(-1) ?? '')) return false;
  // The key is the first operand, so all words so far must be options or their values.
  return rest.every((word, index) => word.startsWith('-') || VALUE_OPTION.test(rest[index - 1] ?? ''));
}

/**
 * Returns the keys that start with `typed`, each cut off after the next slash: for `ap`, a million keys below `app/`
 * give the one completion `app/`. Keys are formatted in `encoding`. Keys with control or invisible characters
 * cannot be typed and are omitted.
 *
 * @throws CliError usage if `typed` is not valid in `encoding`
 */
export async function completeKeys(client: KvdClient, typed: string, encoding: Encoding): Promise<string[]> {
  // The base64 form of a prefix is not always a prefix of the key's base64 form.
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
      // Each scan reads one key. The next starts just after that key, or after all keys that begin with `part`.
      from = slash < 0 ? Buffer.concat([keyBytes, Buffer.of(0)]) : prefixEnd(part);
      const word = Buffer.from(part).toString(encoding === 'hex' ? 'hex' : 'utf8');
      if (encoding === 'hex' || (isUtf8(part) && !/[\t\n]/.test(word) && escaped(word) === word))
        found.push(word);
    }
  }
  return found;
}

/** Completes the last name in a list of sites, such as `berlin,pa`. */
export function completeSites(sites: readonly string[], typed: string): string[] {
  const listed = typed.split(',').slice(0, -1);
  const candidates =
    listed.length === 0 ? [...sites, 'none'] : sites.filter((site) => !listed.includes(site));
  return candidates.map((site) => [...listed, site].join(',')).filter((list) => list.startsWith(typed));
}

/** Operation names, in upper case as in scripts. */
export const OPERATION_NAMES = [...OPERATIONS.keys(), 'DEL'];
/** Words that `kvctl shell` accepts besides script statements and kvctl subcommands. */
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
  // Unquote the last word. If its quote is still open, close it by appending its first character.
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

/** Quotes a key in the style that `typed` uses. The quote is left open if the key ends in `/`. */
function quotedLike(typed: string, key: string): string {
  const isComplete = !key.endsWith('/');
  if (typed.startsWith('"')) return `"${key.replaceAll(/["\\$`]/g, '\\$&')}${isComplete ? '"' : ''}`;
  if (typed.startsWith("'")) return `'${key}${isComplete ? "'" : ''}`;
  return key.replaceAll(/[\s'"\\]|^[#{[$]/g, '\\$&');
}

/** Returns the possible first words that begin with `typed`. Statements are in lower case if `typed` is. */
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
