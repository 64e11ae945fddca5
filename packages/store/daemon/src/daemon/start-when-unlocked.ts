/** Starts a daemon whose data directory may still be locked briefly by another process. */
import { setTimeout as sleep } from 'node:timers/promises';
import { DirectoryError } from '@kvd/storage';
import type { StartError } from '@kvd/host';
import type { KvdOptions } from '../options/kvd-options.js';
import { STOP_DEADLINE_MS } from '../process/process-setup.js';
import type { Daemon, DaemonPorts } from './daemon-types.js';
import { startDaemon } from './daemon.js';

/** A replica that is shutting down may still hold the directory lock, and releases it within this time. */
const LOCK_WAIT_MS_MAX = STOP_DEADLINE_MS + 1_200;
/** The initial and the maximum backoff between attempts, each of which costs some CPU time. */
const BACKOFF_MS_MIN = 50;
const BACKOFF_MS_MAX = 500;

/** @throws StartError, including when the directory stays locked */
export async function startWhenUnlocked(options: KvdOptions, ports: DaemonPorts): Promise<Daemon> {
  const deadlineMs = performance.now() + LOCK_WAIT_MS_MAX;
  for (let backoffMs = BACKOFF_MS_MIN; ; backoffMs = Math.min(backoffMs * 2, BACKOFF_MS_MAX)) {
    try {
      return await startDaemon(options, ports);
    } catch (error) {
      const { cause } = error as StartError;
      const isLocked = cause instanceof DirectoryError && cause.kind === 'locked';
      if (!isLocked || performance.now() > deadlineMs) throw error;
      await sleep(backoffMs);
    }
  }
}
