/** Validates the options of openLog(), with the same table and rules as the daemon's. */
import { resolve } from 'node:path';
import {
  badUsage,
  HOST_OPTION_TABLE,
  type HostOptions,
  type OptionTaker,
  programOptionSources,
  readValues,
  toHostOptions,
} from '@kvd/host';
import { checkMachine } from '@kvd/machine';
import { LOG_SUBDIRECTORY } from './machine-directory.js';
import type { OpenLogOptions } from './options.js';

export type LibraryOptions = HostOptions & Pick<OpenLogOptions, 'retainBytes' | 'idRetentionMs'>;

const OPEN_LOG: OptionTaker = {
  name: 'openLog',
  table: HOST_OPTION_TABLE,
  otherNames: ['machine', 'log', 'signal', 'retainBytes', 'idRetentionMs'],
  subdirectory: LOG_SUBDIRECTORY,
};

/** Writes nothing. @throws StartError, KvdError */
export async function readOptions<Command, Result>(
  given: OpenLogOptions<Command, Result>,
): Promise<LibraryOptions> {
  if (typeof given !== 'object' || given === null)
    throw badUsage('openLog takes an object with the options data and machine');
  const { machine, log, signal, retainBytes, idRetentionMs, ...flags } = given;
  checkInteger('retainBytes', retainBytes, 0);
  checkInteger('idRetentionMs', idRetentionMs, 1);
  if (log !== undefined && typeof log !== 'string' && typeof log !== 'function')
    throw badUsage('log must be the path of a file, or a function');
  if (signal !== undefined && !(signal instanceof AbortSignal))
    throw badUsage('signal must be an AbortSignal');
  // The port serves only replicas, and all of them have a certificate.
  if (flags.tlsCert !== undefined) flags.tlsClients ??= 'required';
  const sourceOf = await programOptionSources(OPEN_LOG, flags, { signal });
  checkMachine(machine);
  const options = toHostOptions(await readValues(HOST_OPTION_TABLE, sourceOf), sourceOf);
  // The application may change its working directory later.
  return { ...options, retainBytes, idRetentionMs, dataDirectory: resolve(options.dataDirectory) };
}

function checkInteger(name: string, value: number | undefined, min: number): void {
  if (value !== undefined && !(Number.isSafeInteger(value) && value >= min))
    throw badUsage(`${name} must be an integer of at least ${min}`);
}
