/** Opens the daemon's data directory at startup, and tells the startup listener what it is waiting for. */
import { openDirectory, type OpenedDirectory } from '@kvd/data-directory';
import {
  type Certificates,
  type HostTrace,
  type JoinWaitListener,
  openReplicaDirectory,
  type ReplicaDirectory,
} from '@kvd/host';
import type { StartupListener } from '../http/startup-listener.js';
import type { KvdOptions } from '../options/kvd-options.js';

export type DataDirectory = ReplicaDirectory<OpenedDirectory>;

/** @throws StartError */
export function openDataDirectory(
  options: KvdOptions,
  trace: HostTrace,
  certificates: Certificates | null,
  startupListener: Pick<StartupListener, 'onWait' | 'step'>,
  onJoinWait?: JoinWaitListener,
): Promise<DataDirectory> {
  return openReplicaDirectory(options, {
    trace,
    asker: { service: 'kvd', certificates },
    onJoinWait,
    async open(request) {
      const opened = await openDirectory(options.dataDirectory, {
        ...request,
        reserve: !options.ephemeral,
        diskWait: { onWait: startupListener.onWait },
      });
      startupListener.step = 'is looking for the cluster to join';
      return opened;
    },
  });
}
