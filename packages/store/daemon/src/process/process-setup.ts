/** Setup shared by every process that runs a replica, whether standalone or embedded. */
import { setFlagsFromString } from 'node:v8';
import { EXIT } from './exit-codes.js';
import type { DaemonLog } from '../logging/log.js';

/** A shutdown that takes longer is aborted. The log is synced, so no acknowledged write is lost. */
export const STOP_DEADLINE_MS = 4_800;

/**
 * V8 starts a full garbage collection when heap and off-heap buffers have grown by a multiple of the live heap. kvd's
 * live heap is small and its large values are in buffers, so with the default V8 would collect several times a second
 * when values are large.
 */
const HEAP_GROWING_PERCENT = 400;

export function configureHeapGrowth(): void {
  setFlagsFromString(`--heap-growing-percent=${HEAP_GROWING_PERCENT}`);
}

/** Keeps all new files private, also in a data directory whose own permissions this user cannot change. */
export function restrictNewFiles(): void {
  process.umask(0o077);
}

/** Logs any uncaught error and exits the process. */
export function exitOnUncaughtError(log: DaemonLog): void {
  const onFault = (error: unknown): void => {
    const fault = error instanceof Error ? error : new Error(String(error));
    log.logger.fatal({ event: 'internal-error', reason: fault.message }, `internal error: ${fault.message}`);
    log.logger.debug({ event: 'internal-error', stack: fault.stack }, 'stack trace of the internal error');
    log.flush();
    process.exit(EXIT.internal);
  };
  process.on('uncaughtException', onFault);
  process.on('unhandledRejection', onFault);
}
