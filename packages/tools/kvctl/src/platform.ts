/** Refuses the commands that this operating system cannot run. */
import { unsupportedPlatformReason } from '@kvd/store-protocol';
import { refused } from './errors.js';

/**
 * Must be called first by any command that starts replicas or writes their data directories.
 * @throws CliError refused
 */
export function requireReplicaPlatform(): void {
  const reason = unsupportedPlatformReason(process.platform);
  if (reason !== null) throw refused(reason);
}
