/** `kvctl put`, `get`, `del` and `scan`. */
import {
  type Entry,
  type KvdClient,
  KvdError,
  type PutOptions,
  type PutResult,
  type ScanOptions,
} from '@kvd/client';
import { isUtf8 } from 'node:buffer';
import type { Context } from '../context.js';
import { EXIT, type ExitCode, usage } from '../errors.js';
import { type Encoding, escaped, parseBytes, parseKey, printableAs } from '../io/bytes.js';
import { entryFields } from '../io/entries.js';
import { readAll, readText } from '../io/input.js';
import { type PastArgs, revisionOf } from '../past.js';

const VALUE_BYTES_MAX = 1024 * 1024;
/** Room for two digits a byte, and for line ends. */
const ENCODED_BYTES_MAX = 3 * VALUE_BYTES_MAX;
const DELETE_ALL = `echo '{"then":[{"deleteRange":{"from":""}}]}' | kvctl txn -`;

export interface PutArgs {
  readonly key: string;
  readonly value: string;
  readonly lease?: number | undefined;
  readonly keepLease: boolean;
  readonly ifAbsent: boolean;
  readonly ifRevision?: number | undefined;
  /** The key ends by itself after so many ms. */
  readonly ttl?: number | undefined;
}

export async function put(context: Context, args: PutArgs): Promise<ExitCode> {
  const { key, value, lease, keepLease, ifAbsent, ifRevision, ttl: ttlMs } = args;
  if (keepLease && lease !== undefined) throw usage('--lease and --keep-lease exclude each other');
  if (ttlMs !== undefined && (keepLease || lease !== undefined))
    throw usage('--ttl makes a lease of its own: it goes with neither --lease nor --keep-lease');
  if (ifAbsent && ifRevision !== undefined) throw usage('--if-absent and --if-revision exclude each other');
  const keyBytes = parseKey(key, context.encoding);
  // Read before connecting, so that a slow producer does not use up the time of the operation.
  const valueBytes = value === '-' ? await readValue(context.encoding) : parseBytes(value, context.encoding);
  const options: PutOptions = {
    ...context.note,
    ...(lease === undefined ? {} : { lease }),
    ...(keepLease ? { keepLease } : {}),
    ...(ifAbsent ? { ifAbsent } : {}),
    ...(ifRevision === undefined ? {} : { ifRevision }),
  };
  return context.withClient(async (client) => {
    if (ttlMs === undefined) {
      const { revision } = await client.put(keyBytes, valueBytes, options);
      await context.out.result({ revision }, `revision ${revision}`);
      return EXIT.done;
    }
    const { lease: own, revision } = await putFor(client, keyBytes, valueBytes, options, ttlMs);
    await context.out.result({ revision, lease: String(own) }, `revision ${revision}`);
    return EXIT.done;
  });
}

/** Puts the key under a lease that nobody renews. */
async function putFor(
  client: KvdClient,
  key: Uint8Array,
  value: Uint8Array,
  options: PutOptions,
  ttlMs: number,
): Promise<PutResult & { readonly lease: number }> {
  const lease = await client.lease.grant({ ttlMs });
  try {
    return { ...(await client.put(key, value, { ...options, lease: lease.id })), lease: lease.id };
  } catch (error) {
    // When the outcome is unknown, the key may be there, and needs its lease.
    if (error instanceof KvdError && error.outcome === 'not-done')
      await lease.revoke().catch(() => undefined);
    throw error;
  }
}

/** Reads a value from stdin: as it is, or decoded from hex or base64, which tools break into lines. */
export async function readValue(encoding: Encoding): Promise<Uint8Array> {
  if (encoding === 'text') return readAll('-', VALUE_BYTES_MAX);
  const text = (await readText('-', ENCODED_BYTES_MAX)).replaceAll(/\s+/g, '');
  try {
    return parseBytes(text, encoding);
  } catch {
    throw usage(`stdin is not ${encoding}; --${encoding} applies to the key and to the value`);
  }
}

export interface GetArgs extends PastArgs {
  readonly keys: readonly string[];
  readonly raw: boolean;
}

/**
 * Prints the values in the order of the keys, all of one revision. As text, a value that is text without a line
 * end gets one, unless `raw` is set.
 */
export async function get(context: Context, { keys, raw, ...past }: GetArgs): Promise<ExitCode> {
  if (raw && context.out.format === 'json') throw usage('--raw and -o json exclude each other');
  const wanted = keys.map((key) => parseKey(key, context.encoding));
  return context.withClient(async (client) => {
    const revision = await revisionOf(context, client, past);
    const at = revision ?? (wanted.length > 1 ? await client.revision() : undefined);
    let exitCode: ExitCode = EXIT.done;
    for (const key of wanted) {
      const entry = await client.get(key, at === undefined ? {} : { revision: at });
      if (entry !== undefined) {
        await showValue(context, entry, raw);
        continue;
      }
      const then = revision === undefined ? '' : ` at revision ${revision}`;
      context.out.negative('KVD_NOT_FOUND', `no such key${then}: ${printableAs(context.encoding, key)}`);
      exitCode = EXIT.negative;
    }
    return exitCode;
  });
}

async function showValue({ out, encoding }: Context, entry: Entry, raw: boolean): Promise<void> {
  if (out.format === 'json') {
    await out.result(entryFields(entry));
    return;
  }
  const { value } = entry;
  const isText = isUtf8(value);
  // Anybody may have written the value, and a terminal obeys escape sequences.
  if (out.isTerminal && !raw)
    await out.write(isText ? escaped(entry.text()) : `${printableAs(encoding, value)}\n`);
  else await out.write(value);
  if (!raw && isText && value.at(-1) !== 10) await out.write('\n');
}

export interface DelArgs {
  readonly key?: string | undefined;
  readonly prefix?: string | undefined;
  readonly ifRevision?: number | undefined;
}

/**
 * Deletes a key, or all keys with a prefix. That is one revision, unless there are too many keys: then it is
 * several, and stderr shows the progress. Deleting nothing is no error.
 */
export async function del(context: Context, { key, prefix, ifRevision }: DelArgs): Promise<ExitCode> {
  if ((key === undefined) === (prefix === undefined)) throw usage('del needs either KEY or --prefix P');
  if (prefix !== undefined && ifRevision !== undefined)
    throw usage('--if-revision goes with KEY, not with --prefix');
  // In a script an empty prefix is a variable that was not set.
  if (prefix === '') throw usage(`--prefix needs at least one byte; to delete every key: ${DELETE_ALL}`);
  const options = {
    ...context.note,
    ...(ifRevision === undefined ? {} : { ifRevision }),
    inParts: true,
    onPart: ({ deleted }: { readonly deleted: number }) => context.out.note(`deleted ${deleted} so far`),
  };
  const target =
    key === undefined
      ? { prefix: parseBytes(prefix ?? '', context.encoding) }
      : parseKey(key, context.encoding);
  return context.withClient(async (client) => {
    const { revision, deleted } = await client.delete(target, options);
    await context.out.result({ revision, deleted }, `deleted ${deleted}, revision ${revision}`);
    return EXIT.done;
  });
}

export interface ScanArgs extends PastArgs {
  readonly prefix?: string | undefined;
  readonly from?: string | undefined;
  readonly to?: string | undefined;
  readonly limit?: number | undefined;
  readonly reverse: boolean;
  readonly keysOnly: boolean;
  readonly count: boolean;
}

export async function scan(context: Context, args: ScanArgs): Promise<ExitCode> {
  if (args.count && (args.keysOnly || args.reverse || args.limit !== undefined)) {
    throw usage('--count goes with none of --keys-only, --limit and --reverse');
  }
  const bytes = (text: string) => parseBytes(text, context.encoding);
  const given: ScanOptions = {
    ...(args.prefix === undefined ? {} : { prefix: bytes(args.prefix) }),
    ...(args.from === undefined ? {} : { from: bytes(args.from) }),
    ...(args.to === undefined ? {} : { to: bytes(args.to) }),
    ...(args.limit === undefined ? {} : { limit: args.limit }),
    keysOnly: args.keysOnly,
    reverse: args.reverse,
    ...context.stopping,
  };
  return context.withClient(async (client) => {
    const revision = await revisionOf(context, client, args);
    const options = { ...given, ...(revision === undefined ? {} : { revision }) };
    if (args.count) {
      const count = await client.count(options);
      await context.out.result({ count }, String(count));
      return EXIT.done;
    }
    for await (const entry of client.scan(options)) {
      const text = args.keysOnly ? '' : `\t${printableAs(context.encoding, entry.value)}`;
      const key = printableAs(context.encoding, entry.keyBytes);
      await context.out.result(entryFields(entry, args.keysOnly), `${key}${text}`);
    }
    return EXIT.done;
  });
}
