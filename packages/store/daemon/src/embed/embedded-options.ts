/** Parses the options of an embedded replica: one that an application starts in a child process with startReplica(). */
import type { DiskWaitOptions } from '@kvd/data-directory';
import { asProperty, type OptionTaker, programOptionSources } from '@kvd/host';
import type { KvdOptions } from '../options/kvd-options.js';
import { OPTION_TABLE } from '../options/option-table.js';
import { readOptions } from '../options/options.js';
import type { EmbeddedOptions } from './messages.js';

const START_REPLICA: OptionTaker = {
  name: 'startReplica',
  table: OPTION_TABLE,
  otherNames: ['log', 'shared'],
  subdirectory: '.',
};

/**
 * Parses the options, first waiting for the data directory's disk if necessary.
 * @throws StartError
 */
export async function readEmbeddedOptions(
  given: EmbeddedOptions,
  waitOptions: DiskWaitOptions = {},
): Promise<KvdOptions> {
  const options = await readOptions(await programOptionSources(START_REPLICA, given, waitOptions));
  return { ...options, foundsByDefault: true };
}

/** Turns `--tls-cert` into `tlsCert` in a message. */
export function flagsToCamelCase(message: string): string {
  const withValues = message
    .replace(/--join (\S+:\d+) --advertise /, '--join $1, --advertise ')
    .replace(/(--join|--advertise) (\S+:\d+)/g, "$1: '$2'");
  return withValues.replace(/(?<![^\s(])--([a-z]+(?:-[a-z]+)*)/g, (flag, name: string) =>
    Object.hasOwn(OPTION_TABLE, name) ? asProperty(name) : flag,
  );
}
