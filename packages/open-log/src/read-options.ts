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

const OPEN_LOG: OptionTaker = {
  name: 'openLog',
  table: HOST_OPTION_TABLE,
  otherNames: ['machine', 'log', 'signal'],
  subdirectory: LOG_SUBDIRECTORY,
};

/** Writes nothing. @throws StartError, KvdError */
export async function readOptions<Command, Result>(
  given: OpenLogOptions<Command, Result>,
): Promise<HostOptions> {
  if (typeof given !== 'object' || given === null)
    throw badUsage('openLog takes an object with the options data and machine');
  const { machine, log, signal, ...flags } = given;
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
  return { ...options, dataDirectory: resolve(options.dataDirectory) };
}
