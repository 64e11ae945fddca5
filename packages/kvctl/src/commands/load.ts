/** `kvctl load` stores the entries of a file, and `kvctl dump` prints entries as a file that load reads. */
import type { KvdClient } from '@kvd/client';
import { bytesField, leaseField, PlainText } from '@kvd/protocol';
import { stat } from 'node:fs/promises';
import type { Context } from '../context.js';
import { EXIT, type ExitCode, usage } from '../errors.js';
import { type Encoding, parseBytes } from '../io/bytes.js';
import { checkInput, nameOf, openText } from '../io/input.js';
import { ProgressBar } from '../io/progress-bar.js';
import type { LoadFormat } from '../load/formats.js';
import { readEntries, type ReadOptions } from '../load/read.js';
import { LoadTally, type Sample, storeEntries, type StoreOptions } from '../load/store.js';

export interface LoadArgs {
  readonly file: string;
  readonly format: LoadFormat;
  readonly lease?: number | undefined;
  readonly under?: string | undefined;
  readonly fromLine?: number | undefined;
}

type FileOptions = ReadOptions & StoreOptions & { readonly onBytes?: (bytes: number) => void };

export async function load(context: Context, { file, ...args }: LoadArgs): Promise<ExitCode> {
  const under = args.under === undefined ? undefined : folderOf(args.under, context.encoding);
  await checkInput(file);
  const startMs = performance.now();
  const [bar, length] = [new ProgressBar('loading'), await lengthOf(file)];
  let read = 0;
  const tally = new LoadTally();
  // Advice to load again must lead to the same keys.
  const again = `kvctl load ${file}${args.format === 'auto' ? '' : ` --format ${args.format}`}${under ? ` --under ${args.under}` : ''}`;
  try {
    const onBytes = (bytes: number) => bar.show((read += bytes), length);
    const { encoding, note, stop } = context;
    const options = { ...args, file, under, encoding, stop, note, onBytes };
    await context.withClient((client) => loadFile(client, file, options, tally, again));
  } finally {
    bar.end();
    for (const note of notesOf(tally, file, again)) context.out.note(`kvctl: ${note}`);
  }
  const { loaded } = tally;
  const ms = Math.round(performance.now() - startMs);
  const leftOut = tally.places.count + tally.leased.count;
  const json = { loaded, ...(leftOut === 0 ? {} : { leftOut }), ms };
  await context.out.result(json, `loaded ${loaded} entries in ${(ms / 1000).toFixed(1)} s`);
  return EXIT.done;
}

function folderOf(name: string, encoding: Encoding): Uint8Array {
  const bytes = parseBytes(name, encoding);
  // In a script an empty name is a variable that was not set.
  if (bytes.length === 0) throw usage('--under needs the name of a folder');
  return bytes.at(-1) === SLASH ? bytes : Uint8Array.of(...bytes, SLASH);
}

const SLASH = 0x2f;

/**
 * Stores every entry of a file.
 *
 * @throws CliError refused for the first entry that cannot be stored, KvdError for the first put that failed.
 *   Both name the line, and say how many entries are stored and how to go on.
 */
export async function loadFile(
  client: KvdClient,
  file: string,
  { onBytes, ...options }: FileOptions = {},
  tally = new LoadTally(),
  again = `kvctl load ${file}`,
): Promise<LoadTally> {
  const entries = readEntries(openText(file, onBytes, new PlainText(true)), options);
  const stopped = await storeEntries(client, entries, tally, options);
  if (stopped === null) return tally;
  const { line, error } = stopped;
  if (error instanceof Error)
    error.message = `${nameOf(file)}: line ${line}: ${error.message}. ${howToGoOn(again, line, tally.loaded)}`;
  throw error;
}

function howToGoOn(again: string, line: number, stored: number): string {
  if (stored === 0) return 'Nothing is stored.';
  const entries = stored === 1 ? '1 entry is' : `${stored} entries are`;
  return `${entries} stored; once the line is right, go on with: ${again} --from-line ${line}`;
}

/** Remarks on a loaded file: what was left out, and how to load it. */
function notesOf({ places, leased, notes }: LoadTally, file: string, again: string): string[] {
  const texts = notes.shown.map((note) => `${nameOf(file)}: ${note}`);
  if (notes.count > notes.shown.length)
    texts.push(`… and ${notes.count - notes.shown.length} more such lines`);
  if (places.count > 0)
    texts.push(`left out, because only the owner of a lock or an election can use them: ${listOf(places)}`);
  if (leased.count > 0)
    texts.push(
      `left out, because they had a lease: ${listOf(leased)}; to load them with a new lease: ` +
        `${again} --lease "$(kvctl lease grant SECONDS)"`,
    );
  return texts;
}

function listOf({ count, shown }: Sample): string {
  return `${count} ${count === 1 ? 'key' : 'keys'} (${shown.join(', ')}${count > shown.length ? ', …' : ''})`;
}

/** The length of the file in bytes. 0 for stdin, whose length is unknown. */
async function lengthOf(file: string): Promise<number> {
  return file === '-' ? 0 : (await stat(file)).size;
}

/**
 * Prints entries as JSON lines. Keys with a lease have the field `lease`, so that load makes none of them
 * permanent.
 */
export async function dump(context: Context, prefix: string): Promise<ExitCode> {
  const range = parseBytes(prefix, context.encoding);
  let leased = 0;
  let isEmpty = true;
  await context.withClient(async (client) => {
    for await (const entry of client.scan({ prefix: range, ...context.stopping })) {
      isEmpty = false;
      const line = {
        ...bytesField('key', entry.keyBytes),
        ...bytesField('value', entry.value),
        ...leaseField(entry.lease),
      };
      if (entry.lease !== 0) leased++;
      await context.out.write(`${JSON.stringify(line)}\n`);
    }
  });
  // Whoever names a file here would believe that it was written.
  if (isEmpty && prefix !== '')
    context.out.note(`kvctl: no key begins with '${prefix}'; a dump goes to stdout`);
  if (leased > 0)
    context.out.note(
      `kvctl: keys with a lease: ${leased}, marked with "lease"; kvctl load leaves them out, or attaches them to --lease`,
    );
  return EXIT.done;
}
