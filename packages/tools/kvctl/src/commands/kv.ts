/**
 * The key-value commands: `kvctl put`, `get`, `del`, `scan`, `search` and `txn`. Revisions, leases and transactions
 * work as in etcd. `context.key()` and `context.bytes()` decode an argument according to --hex or --base64, and
 * `context.changeOptions` carries the --reason that the history records with a write.
 *
 * `text()`, `number()`, `flag()` and the like declare an option from its help text (option-kinds.ts). The second
 * argument of `number()` is the lowest valid value, and that of `read()` is the option's parser.
 */
import { type Entry, KvdError } from '@kvd/client';
import {
  crossesSystemKeyspace,
  isExpiredBy,
  type JsonFields,
  JsonObject,
  KEY_TTL_MS_MAX,
  REQUEST_BYTES_MAX,
  toDeleteRange,
  VALUE_BYTES_MAX,
} from '@kvd/store-protocol';
import { isUtf8 } from 'node:buffer';
import { KEY_WRITE_OPTIONS, KEY_READ_OPTIONS } from '../cli/define/globals.js';
import {
  timeOption,
  flag,
  lease,
  variadic,
  optionalText,
  number,
  read,
  text,
  parseTtl,
} from '../cli/option-kinds.js';
import { command, type CommandRows } from '../cli/command-table.js';
import { type Context, defined } from '../context.js';
import { EXIT, type ExitCode, usage } from '../errors.js';
import { parseObject } from '../http.js';
import { type Encoding, parseBytes, percentEncode } from '../io/bytes.js';
import { entryFields, expiryColumn, timeOf, txnFields, txnText } from '../io/entries.js';
import { readAll, readText } from '../io/input.js';
import { requestCluster } from '../replicas.js';
import { parseTxnText } from '../script/txn-text.js';
import { pointOf } from './restore.js';

/** The limit on a hex or base64 value from stdin. It allows for two digits per byte, plus line breaks. */
const ENCODED_BYTES_MAX = 3 * VALUE_BYTES_MAX;
/** The command that an error message suggests for deleting every key. */
const DELETE_ALL = `echo '{"then":[{"deleteRange":{"from":""}}]}' | kvctl txn -`;

/** The limit on a `txn` file, as in the HTTP API. A transaction is larger as JSON than as a binary request. */
const TXN_BYTES_MAX = 2 * REQUEST_BYTES_MAX;

/** Matches per `search` request. A response then stays within kvctl's 1 MiB limit, even for long, escaped keys. */
const PAGE_HITS = 32;

export const KEY_COMMANDS: CommandRows = {
  'put <key> <value>': command({
    summary: 'store a value',
    globalOptions: KEY_WRITE_OPTIONS,
    options: {
      key: text('the key'),
      value: text('the value; - reads it from stdin'),
      lease: lease('attach the key to this lease, so that it is deleted when the lease expires'),
      'keep-lease': flag('keep the current lease or expiry time of the key'),
      ttl: read('delete the key after this many seconds, by a new lease', parseTtl),
      'ttl-ms': number('expire the key after this many milliseconds, without a lease', 1, KEY_TTL_MS_MAX),
      'if-absent': flag('store it only if there is no such key'),
      'if-revision': number('store it only if the key was last modified at this revision', 0),
    },
    epilogue: 'Exits with 1 when a condition is false.',
    run: async (context, { key, value, lease, keepLease, ifAbsent, ifRevision, ttl: leaseTtlMs, ttlMs }) => {
      if (keepLease && lease !== undefined) throw usage('--lease and --keep-lease are mutually exclusive');
      if (ttlMs !== undefined && (keepLease || lease !== undefined || leaseTtlMs !== undefined))
        throw usage('--ttl-ms cannot be combined with --ttl, --lease or --keep-lease');
      if (leaseTtlMs !== undefined && (keepLease || lease !== undefined))
        throw usage('--ttl creates its own lease, and cannot be combined with --lease or --keep-lease');
      if (ifAbsent && ifRevision !== undefined)
        throw usage('--if-absent and --if-revision are mutually exclusive');
      const keyBytes = context.key(key);
      // Read before connecting, so that a slow producer does not use up the operation's timeout.
      const bytes = value === '-' ? await readValue(context.encoding) : context.bytes(value);
      const options = {
        ...context.changeOptions,
        ...defined({ lease, ifRevision, ttlMs }),
        ...(keepLease && { keepLease }),
        ...(ifAbsent && { ifAbsent }),
      };
      await context.withClient(async (client) => {
        // --ttl is implemented by a new lease that nobody renews.
        const ttlLease =
          leaseTtlMs === undefined ? undefined : await client.lease.grant({ ttlMs: leaseTtlMs });
        try {
          const { revision } = await client.put(keyBytes, bytes, {
            ...options,
            ...(ttlLease && { lease: ttlLease.id }),
          });
          await context.out.result({ revision, lease: ttlLease?.id.toString() }, `revision ${revision}`);
        } catch (error) {
          // Revoke the new lease only if the put definitely failed. Otherwise the key may exist and needs the lease.
          if (error instanceof KvdError && error.outcome === 'not-done')
            await ttlLease?.revoke().catch(() => undefined);
          throw error;
        }
      });
    },
  }),

  'get <keys..>': command({
    summary: 'print values',
    globalOptions: KEY_READ_OPTIONS,
    options: {
      keys: variadic('one or more keys'),
      revision: number('read the key as it was at this revision'),
      at: timeOption('read the key as it was at this time, such as 2026-01-31T12:00:00Z'),
      raw: flag('print the raw value: no trailing newline, no escaping on a terminal'),
    },
    epilogue: 'Exits with 1 when there is no such key, or one of several is missing.',
    run: async (context, { keys, raw, ...pointInTime }) => {
      if (raw && context.out.format === 'json') throw usage('--raw and -o json are mutually exclusive');
      const wanted = keys.map((key) => context.key(key));
      return context.withClient(async (client) => {
        // The revision that --revision or --at selects. Undefined without those options.
        const { revision: pastRevision, expiredMs } = await pointOf(context, client, pointInTime);
        // Read all values at the same revision.
        const revision = pastRevision ?? (wanted.length > 1 ? await client.revision() : undefined);
        const when = pastRevision === undefined ? '' : ` at revision ${pastRevision}`;
        let exitCode: ExitCode = EXIT.done;
        for (const key of wanted) {
          const entry = revision === 0 ? undefined : await client.get(key, defined({ revision }));
          if (entry !== undefined && !isExpiredBy(entry, expiredMs)) await showValue(context, entry, raw);
          // negative() prints the message to stderr and returns exit code 1.
          else
            exitCode = context.out.negative('KVD_NOT_FOUND', `no such key${when}: ${context.display(key)}`);
        }
        return exitCode;
      });
    },
  }),

  'del [key]': command({
    summary: 'delete a key, or all keys with a prefix',
    globalOptions: KEY_WRITE_OPTIONS,
    options: {
      key: optionalText('the key'),
      prefix: optionalText('delete all keys with this non-empty prefix'),
      'if-revision': number('delete it only if the key was last modified at this revision'),
    },
    epilogue: 'Exits with 1 when the condition is false.',
    run: async (context, { key, prefix, ifRevision }) => {
      if ((key === undefined) === (prefix === undefined)) throw usage('del needs either KEY or --prefix P');
      if (prefix !== undefined && ifRevision !== undefined)
        throw usage('--if-revision requires KEY, and cannot be combined with --prefix');
      // In a script, an empty prefix usually comes from an unset variable.
      if (prefix === '')
        throw usage(`--prefix needs at least one byte; to delete every key outside kvd/: ${DELETE_ALL}`);
      const target = key === undefined ? { prefix: context.bytes(prefix) } : context.key(key);
      await context.withClient(async (client) => {
        const { revision, deleted } = await client.delete(target, {
          ...context.changeOptions,
          ...defined({ ifRevision }),
          // Use several revisions if there are too many keys for one.
          inParts: true,
          onPart: (part) => context.out.log(`deleted ${part.deleted} so far`),
        });
        await context.out.result({ revision, deleted }, `deleted ${deleted}, revision ${revision}`);
        if ('prefix' in target && crossesSystemKeyspace(toDeleteRange(target)))
          context.out.log(
            'kvctl: the keys below kvd/ (jobs, journals and locks) were spared; only a prefix that begins with kvd/ deletes them',
          );
      });
    },
  }),

  'scan [prefix]': command({
    summary: 'list entries in key order',
    globalOptions: KEY_READ_OPTIONS,
    options: {
      prefix: optionalText('list keys with this prefix [all keys]'),
      from: optionalText('start at this key'),
      to: optionalText('end before this key'),
      limit: number('print at most this many entries [all]', 0),
      reverse: flag('list the last key first'),
      revision: number('read the keys as they were at this revision'),
      at: timeOption('read the keys as they were at this time, such as 2026-01-31T12:00:00Z'),
      'keys-only': flag('print no values'),
      count: flag('print only the number of entries'),
    },
    epilogue: 'All entries are read at one revision.',
    run: async (context, args) => {
      const { keysOnly, reverse, limit } = args;
      if (args.count && (keysOnly || reverse || limit !== undefined))
        throw usage('--count cannot be combined with --keys-only, --limit or --reverse');
      const range = context.range(args);
      await context.withClient(async (client) => {
        const { revision, expiredMs } = await pointOf(context, client, args);
        // Only a read by time omits the keys that expired after the revision was created.
        const past = expiredMs === 0 ? { revision } : { at: expiredMs };
        const options = defined({ ...range, limit, keysOnly, reverse, ...past, signal: context.stop });
        if (args.count) {
          const count = await client.count(options);
          return context.out.result({ count }, String(count));
        }
        for await (const entry of client.scan(options)) {
          const value = keysOnly ? '' : `\t${context.display(entry.value)}`;
          // Scripts split these lines into a key and a value, so only a terminal gets a third column.
          const expiry = context.out.isTerminal ? expiryColumn(entry) : '';
          await context.out.result(
            entryFields(entry, keysOnly),
            `${context.display(entry.keyBytes)}${value}${expiry}`,
          );
        }
      });
    },
  }),

  'search <text>': command({
    summary: 'find text in keys and values',
    globalOptions: KEY_READ_OPTIONS,
    options: {
      text: text('the text'),
      prefix: optionalText('search only keys with this prefix'),
      keys: flag('search only in keys'),
      values: flag('search only in values'),
      'ignore-case': flag('match case-insensitively'),
      limit: number('print at most this many entries [all]'),
    },
    epilogue: 'Prints an excerpt of the value around each match. Exits with 1 when nothing is found.',
    // The search runs on the replica, which sends only the matches.
    run: async (
      context,
      { keys, values, prefix, ignoreCase, limit = Number.POSITIVE_INFINITY, text: searchText },
    ) => {
      if (keys && values)
        throw usage('--keys and --values are mutually exclusive; without them both are searched');
      const wanted = context.bytes(searchText);
      if (wanted.length === 0) throw usage('search needs a text of at least one byte');
      const scope = `in=${keys ? 'keys' : values ? 'values' : 'both'}&prefix=${percentEncode(context.bytes(prefix))}`;
      const baseUrl = `/v1/search?text=${percentEncode(wanted)}&${scope}&ignore_case=${ignoreCase}&${context.consistencyQuery}`;
      const matchCount = await printMatches(context, baseUrl, limit);
      if (matchCount > 0) return EXIT.done;
      context.out.log(`kvctl: no match for ${context.display(wanted)}`);
      return EXIT.negative;
    },
  }),

  'txn <file>': command({
    summary: 'run a transaction written in JSON',
    globalOptions: KEY_WRITE_OPTIONS,
    options: { file: text('the transaction; - reads it from stdin') },
    epilogue:
      'docs/reference/HTTP.md describes the JSON. Exits with 1 when "if" is false and there is no "else".',
    run: async (context, { file }) => {
      const parts = parseTxnText(await readText(file, TXN_BYTES_MAX), context.encoding);
      await context.withClient(async (client) => {
        const result = await client.transact(parts, context.changeOptions);
        await context.out.result(txnFields(result), txnText(result));
        // Fail, so that a script does not continue as if the transaction had been applied.
        // `parts.failure` is the "else" branch.
        if (!result.succeeded && parts.failure.length === 0)
          throw new KvdError('KVD_CONDITION_FALSE', '"if" is false and there is no "else": nothing was done');
      });
    },
  }),
};

/** Requests the search `baseUrl` page by page, and prints up to `limit` matches. Returns how many it printed. */
async function printMatches(context: Context, baseUrl: string, limit: number): Promise<number> {
  const parseJsonLines = (body: string): JsonFields[] => body.split('\n').filter(Boolean).map(parseObject);
  let found = 0;
  // The key at which the next page starts. Null after the last page.
  let from: Uint8Array | null = new Uint8Array(0);
  while (from !== null && found < limit && !context.stop?.aborted) {
    const pageUrl: string = `${baseUrl}&limit=${Math.min(limit - found, PAGE_HITS)}&from=${percentEncode(from)}`;
    const lines = await requestCluster(context, parseJsonLines, 'GET', pageUrl);
    from = null;
    for (const line of lines) {
      const fields = new JsonObject(line, 'the response', '');
      // Each line is a match, except a line with `more`, whose field `next` is where the next page starts.
      if (line['more'] === true) {
        from = fields.bytes('next');
        continue;
      }
      found++;
      const hasExcerpt = 'excerpt' in line || 'excerptBase64' in line;
      const excerpt = hasExcerpt ? `\t${context.display(fields.bytes('excerpt'))}` : '';
      await context.out.result(line, `${context.display(fields.bytes('key'))}${excerpt}`);
    }
  }
  return found;
}

/** Reads a value from stdin, either raw or decoded from hex or base64, which tools wrap into lines. */
export async function readValue(encoding: Encoding): Promise<Uint8Array> {
  if (encoding === 'text') return readAll('-', VALUE_BYTES_MAX);
  const text = (await readText('-', ENCODED_BYTES_MAX)).replaceAll(/\s+/g, '');
  try {
    return parseBytes(text, encoding);
  } catch {
    throw usage(`stdin is not ${encoding}; --${encoding} applies to the key and to the value`);
  }
}

/** Prints a value for `get`. Unless `raw` is set, text gets a trailing newline (byte 10) if it lacks one. */
async function showValue(context: Context, entry: Entry, raw: boolean): Promise<void> {
  const { out } = context;
  if (out.format === 'json') return out.result(entryFields(entry));
  const { value } = entry;
  const isText = isUtf8(value);
  if (out.isTerminal && !raw) await out.write(isText ? entry.text() : `${context.display(value)}\n`);
  else await out.writeUnescaped(value);
  if (!raw && isText && value.at(-1) !== 10) await out.write('\n');
  // On stderr, because stdout is the value.
  if (!raw && entry.expiresMs !== undefined) out.log(`expires ${timeOf(entry.expiresMs)}`);
}
