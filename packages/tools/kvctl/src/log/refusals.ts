/** How the commands for the files of kvd/log refuse options and files. */
import { KvdError } from '@kvd/store-protocol';
import { toKebabCase } from '../cli/command-table.js';
import { CliError, EXIT, usage } from '../errors.js';

/** The commands that take the files of both services have options that apply only to the key-value store. */
const STORE_OPTIONS = ['peers', 'revisionStep', 'erasures', 'skip', 'deleteKey'] as const;

export type StoreOptions = { readonly [Name in (typeof STORE_OPTIONS)[number]]?: unknown };

/** @throws CliError usage */
export function refuseStoreOptions(args: StoreOptions): void {
  const given = STORE_OPTIONS.find((name) => [args[name] ?? []].flat().length > 0);
  if (given === undefined) return;
  const hint =
    given === 'peers' ? ': the new cluster has one member, and kvctl member add adds the others' : '';
  throw usage(`--${toKebabCase(given)} does not apply to kvd/log${hint}`);
}

/** Rethrows an error of the library. KVD_STORAGE would exit like a replica that is unavailable, but here no retry helps. */
export function refuse(error: unknown): never {
  const isStorage = error instanceof KvdError && error.code === 'KVD_STORAGE';
  throw isStorage ? new CliError(EXIT.refused, error.code, error.message) : error;
}
