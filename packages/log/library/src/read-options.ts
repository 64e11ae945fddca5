/** Validates the options of openLog(), with the same table and rules as the daemon's. */
import { join, resolve } from 'node:path';
import {
  asProperty,
  badUsage,
  belongsToCluster,
  HOST_OPTION_TABLE,
  type HostOptions,
  isPemText,
  type OptionTaker,
  programOptionSources,
  readValues,
  toHostOptions,
} from '@kvd/host';
import { checkMachine, untilAborted } from '@kvd/machine';
import { checkClientsOptions } from './clients/options.js';
import { LOG_SUBDIRECTORY } from './machine-directory.js';
import type { OpenLogOptions } from './options.js';

export type LibraryOptions = HostOptions &
  Pick<OpenLogOptions, 'admin' | 'clients' | 'retainBytes' | 'idRetentionMs'>;

const OPEN_LOG: OptionTaker = {
  name: 'openLog',
  table: HOST_OPTION_TABLE,
  otherNames: ['machine', 'log', 'signal', 'admin', 'clients', 'retainBytes', 'idRetentionMs'],
  subdirectory: LOG_SUBDIRECTORY,
};

/** Writes nothing. @throws StartError, KvdError */
export async function readOptions<Command, Result>(
  given: OpenLogOptions<Command, Result>,
): Promise<LibraryOptions> {
  if (typeof given !== 'object' || given === null)
    throw badUsage('openLog takes an object with the options data and machine');
  const { machine, log, signal, admin, clients, retainBytes, idRetentionMs, ...flags } = given;
  if (admin !== undefined && typeof admin !== 'boolean') throw badUsage('admin must be true or false');
  checkClientsOptions(clients);
  checkInteger('retainBytes', retainBytes, 0);
  checkInteger('idRetentionMs', idRetentionMs, 1);
  if (log !== undefined && typeof log !== 'function' && (typeof log !== 'string' || isPemText(log)))
    throw badUsage('log must be the path of a file, or a function');
  if (signal !== undefined && !(signal instanceof AbortSignal))
    throw badUsage('signal must be an AbortSignal');
  signal?.throwIfAborted();
  // The log has no tokens, so a certificate is all that identifies a caller.
  if (flags.tlsCert !== undefined) flags.tlsClients ??= 'required';
  const sourceOf = await programOptionSources(OPEN_LOG, flags, { signal });
  checkMachine(machine);
  const values = await untilAborted(readValues(HOST_OPTION_TABLE, sourceOf, asProperty), signal);
  // A program keeps one list in its configuration, which is edited before or after each change of the members.
  const isLaterStart = belongsToCluster(join(values.data ?? '', LOG_SUBDIRECTORY));
  const options = toHostOptions(values, sourceOf, isLaterStart ? 'addresses' : 'members', asProperty);
  // The application may change its working directory later.
  const dataDirectory = resolve(options.dataDirectory);
  return { ...options, foundsByDefault: true, admin, clients, retainBytes, idRetentionMs, dataDirectory };
}

function checkInteger(name: string, value: number | undefined, min: number): void {
  if (value !== undefined && !(Number.isSafeInteger(value) && value >= min))
    throw badUsage(`${name} must be an integer of at least ${min}`);
}
