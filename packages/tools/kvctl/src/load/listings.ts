/**
 * Parses the text output of `etcdctl get` and `consul kv get` for `kvctl load`. `isGuess` is true if the format was
 * auto-detected rather than given with --format. No I/O.
 */
import { TextError } from '@kvd/protocol';
import { KEYS_ONLY } from './entry.js';
import type { SettingsFlattener } from './settings.js';

/** Reads what `etcdctl get --prefix` prints: a line with the key, and one with its value. @throws TextError */
export function readEtcdText(text: string, settings: SettingsFlattener, isGuess = false): void {
  const rows = text.replace(/\n$/, '').split('\n');
  const pairs: Pair[] = [];
  const end = rows.findLastIndex(Boolean);
  for (let at = 0; at <= end; at += 2) pairs.push([at + 1, rows[at], rows[at + 1]]);
  if (pairs.length > 0 && pairs.every(([, , value]) => value === '')) throw new TextError(KEYS_ONLY);
  addListing(pairs, settings, 'etcdctl get -w json', isGuess);
}

/** Reads what `consul kv get -recurse` prints: KEY:VALUE on each line. @throws TextError */
export function readConsulText(text: string, settings: SettingsFlattener, isGuess = false): void {
  const rows = text.split('\n');
  while (rows.length > 1 && rows.at(-1) === '') rows.pop();
  // Split at the first colon that no space follows. `a: b` is more likely a line of YAML inside a value.
  addListing(
    rows.map((row, index) => [index + 1, ...row.split(/:(?! )(.*)/s, 2)]),
    settings,
    'consul kv export',
    isGuess,
  );
}

type Pair = readonly [line: number, ...keyAndValue: (string | undefined)[]];

/**
 * Adds the pairs of a listing as entries. Both programs print multi-line values verbatim, so the continuation lines
 * look like keys. This is usually detectable, because keys are printed in order. `unambiguousCommand` is the command
 * whose output is unambiguous. If the format was only guessed and the first key has a slash, a key without a slash is
 * also taken for a continuation line. Such a line is an error.
 */
function addListing(
  pairs: readonly Pair[],
  settings: SettingsFlattener,
  unambiguousCommand: string,
  isGuess: boolean,
): void {
  const ambiguity = `multi-line values cannot be distinguished from keys in this text; load reads them from ${unambiguousCommand}`;
  // The first path segment of the first key, such as `app/`. Keys below it are accepted even if out of order.
  const [commonPrefix] = /^\/?[^/]+\//.exec(pairs[0]?.[1] ?? '') ?? [];
  let before = '';
  settings.note(1, ambiguity);
  for (const [line, key = '', text] of pairs) {
    const isInOrder =
      Buffer.from(key).compare(Buffer.from(before)) > 0 && !(isGuess && commonPrefix && !key.includes('/'));
    const isInPlace =
      isInOrder || (commonPrefix && key.startsWith(commonPrefix) && before.startsWith(commonPrefix));
    if (text === undefined || !isInPlace || /^[\s"{}[\]]/.test(key))
      throw new TextError(`expected a key and its value: ${ambiguity}`, line);
    before = key;
    settings.add({ line, path: [key], text });
  }
}
