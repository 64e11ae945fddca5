/**
 * Reads the options that a program passes to startReplica() or openLog(). These are the flags of kvd, with camelCase
 * names. Lists may be given as arrays, and `ID=HOST:PORT,…` as an object.
 */
import { readFileSync } from 'node:fs';
import { isUint8Array } from 'node:util/types';
import { type DiskWaitOptions, waitUntilDiskResponds } from '@kvd/log-directory';
import { closestName } from '@kvd/protocol';
import { isWildcard, NO_ADDRESS, parseAddress } from '../addresses.js';
import { expandHome } from '../options/home-path.js';
import { badUsage, type StartError } from '../start-error.js';
import { isPemText } from '../tls/pem-files.js';
import { HOST_OPTION_TABLE } from './host-option-table.js';
import { type OptionSources, type OptionTable, parseValue } from './option-values.js';
import type { OptionSpec } from './option-spec.js';
import path from 'node:path';
import { asProperty } from '../option-names.js';

/** A function that takes options. */
export interface OptionTaker {
  /** Its name in error messages. */
  readonly name: string;
  readonly table: OptionTable;
  /** The options that it handles itself, which are suggested for a misspelled name too. */
  readonly otherNames: readonly string[];
  /** Where the identity file is, relative to the option `data`. */
  readonly subdirectory: string;
}

/**
 * Converts the options to flags, first waiting for the data directory's disk if necessary.
 * @throws StartError
 */
export async function programOptionSources(
  taker: OptionTaker,
  given: Readonly<Record<string, unknown>>,
  waitOptions: DiskWaitOptions,
): Promise<OptionSources> {
  const options = new Map<string, unknown>();
  for (const [camelCase, value] of Object.entries(given)) {
    const entry = Object.entries(taker.table).find(([name]) => asProperty(name) === camelCase);
    if (entry === undefined) throw unknownOption(taker, camelCase);
    const [name, spec] = entry;
    if (value !== undefined) options.set(name, toFlagValue(spec, value));
  }
  const data = options.get('data');
  if (data === undefined) throw badUsage(`data is missing: ${HOST_OPTION_TABLE.data.allowed}`);
  if (typeof data === 'string') {
    const directory = path.join(expandHome(data), taker.subdirectory);
    await waitUntilDiskResponds(directory, waitOptions);
    addDerivedOptions(options, directory);
  }
  return (name) =>
    options.has(name) ? { value: options.get(name), origin: `given to ${taker.name}` } : undefined;
}

function unknownOption(taker: OptionTaker, name: string): StartError {
  const suggestion = closestName(asProperty(name), [
    ...Object.keys(taker.table).map(asProperty),
    ...taker.otherNames,
  ]);
  const hint = suggestion === undefined ? '' : `; did you mean '${suggestion}'?`;
  return badUsage(`${taker.name} has no option '${name}'${hint}`);
}

/** Converts a list to the string form that the command-line flag takes. */
function toFlagValue({ kind, allowed, takesPem }: OptionSpec, value: unknown): unknown {
  if (takesPem === true) return pemTextOf(value) ?? value;
  // `allowed` is the option's help text. For list options it begins with "a list".
  if (kind !== 'text' || !allowed.startsWith('a list') || typeof value !== 'object' || value === null)
    return value;
  if (Array.isArray(value)) return value.join(',');
  return Object.entries(value)
    .map(([id, address]) => `${id}=${String(address)}`)
    .join(',');
}

/** Takes PEM in the forms that node:tls does: text, bytes, or an array of them. Null for anything else. */
function pemTextOf(value: unknown): string | null {
  const texts = [value]
    .flat()
    .map((item) => (isUint8Array(item) ? Buffer.from(item).toString('latin1') : item));
  return texts.length > 0 && texts.every((text) => typeof text === 'string' && isPemText(text))
    ? texts.join('\n')
    : null;
}

/** True if the directory has belonged to a cluster, whose log then says who the members are. */
export function belongsToCluster(directory: string): boolean {
  return Boolean(readIdentity(directory)?.clusterId);
}

/**
 * Adds the options that follow from others. The id comes from an existing data directory. A replica without `peers` and
 * `join` is standalone: a cluster of one, whose id defaults to 1.
 */
function addDerivedOptions(options: Map<string, unknown>, directory: string): void {
  const storedIdentity = readIdentity(directory);
  const isStandalone = !options.has('peers') && !options.has('join');
  if (!options.has('id') && (storedIdentity !== null || isStandalone))
    options.set('id', storedIdentity?.replicaId ?? 1);
  if (!options.has('id')) throw badUsage(`id is missing: ${HOST_OPTION_TABLE.id.allowed}`);
  if (isStandalone) addStandaloneOptions(options, { isNewDirectory: storedIdentity === null });
}

/**
 * Derives `advertise` from `listen`. For a new directory, also sets `peers` so that it bootstraps a single-replica
 * cluster, which opens a port only if one was given.
 */
function addStandaloneOptions(
  options: Map<string, unknown>,
  { isNewDirectory }: { isNewDirectory: boolean },
): void {
  const listen = options.get('listen');
  const advertise = options.get('advertise');
  if (!isStringOrUndefined(listen) || !isStringOrUndefined(advertise)) return;
  // Otherwise the error would name `peers`, which the program has not given.
  for (const [name, value] of [
    ['listen', listen],
    ['advertise', advertise],
  ] as const)
    if (value !== undefined && !value.endsWith(':0'))
      parseValue(name, HOST_OPTION_TABLE[name], { value, origin: 'given by the program' }, asProperty);
  const address = advertise ?? (listen === undefined || isWildcardAddress(listen) ? undefined : listen);
  if (address !== undefined) options.set('advertise', address);
  if (!isNewDirectory) return;
  if (listen !== undefined && address === undefined)
    throw badUsage(`listen ${listen} is not an address that others can connect to: specify advertise too`);
  // This replica is the only initial member. NO_ADDRESS stands for a replica without a port.
  options.set('peers', `${String(options.get('id'))}=${address ?? NO_ADDRESS}`);
}

/** Values of other types are reported later, by the option's parser. */
function isStringOrUndefined(value: unknown): value is string | undefined {
  return value === undefined || typeof value === 'string';
}

/** Whether the address means all interfaces. */
function isWildcardAddress(listen: string): boolean {
  try {
    // Only the host matters here. Port 0 (any free port) is replaced because parseAddress() rejects it.
    return isWildcard(parseAddress(listen.replace(/:0$/, ':1')));
  } catch {
    // The option's parser reports the error.
    return false;
  }
}

interface StoredIdentity {
  readonly replicaId?: number;
  readonly clusterId?: string;
}

/** Returns null if the directory is new or unreadable. The latter is reported when the directory is opened. */
function readIdentity(directory: string): StoredIdentity | null {
  try {
    return JSON.parse(readFileSync(path.join(directory, 'identity.json'), 'utf8')) as StoredIdentity;
  } catch {
    return null;
  }
}
