/** The options that kvd uses when its command line sets only what is required. */
import { type KvdOptions, parseCommandLine } from '@kvd/daemon';

export async function defaultOptions(): Promise<KvdOptions> {
  const argv = ['--id', '1', '--peers', '1=127.0.0.1:1', '--data', 'unused'];
  const parsed = await parseCommandLine(argv, {}, '0.0.0');
  if (parsed.type !== 'run') throw new Error('there are no defaults');
  return parsed.options;
}
