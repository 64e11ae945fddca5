/** Refuses to start a replica on an operating system or a runtime that cannot run one. */
import { unsupportedPlatformReason } from '@kvd/protocol';
import * as perfHooks from 'node:perf_hooks';
import { badUsage } from './start-error.js';

/** Called before anything is written. @throws StartError */
export function requireReplicaPlatform(): void {
  const reason = unsupportedPlatformReason(process.platform);
  if (reason !== null) throw badUsage(reason);
  // Deno 2.3 lacks this function, and several other things that a replica needs.
  if (typeof perfHooks.createHistogram !== 'function')
    throw badUsage(
      'this JavaScript runtime lacks parts of Node.js that a replica needs: upgrade it, or use Node.js (docs/reference/PLATFORMS.md)',
    );
}
