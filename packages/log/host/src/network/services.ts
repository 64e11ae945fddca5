/**
 * Keeps the replicas of kvd and of kvd/log apart. Each service has its own paths, so no handshake between the two can
 * begin, even before they have a cluster id, and even with a release that does not know kvd/log.
 */
import type { Service } from '@kvd/log-directory';

export const SERVICE_PATHS: Readonly<Record<Service, { readonly peer: string; readonly status: string }>> = {
  kvd: { peer: '/peer', status: '/v1/status' },
  'kvd/log': { peer: '/log/peer', status: '/log/status' },
};
