/**
 * Opens a local cluster: kvd processes on this machine that kvctl manages in one directory. The cluster's layout (the
 * number of replicas, their ports and flags) is stored there in cluster.json. `openForStart()` may create or change the
 * layout; `openExisting()` only reads it.
 */
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { defined } from '../context.js';
import { type CliError, refused } from '../errors.js';
import { clusterCommand } from '../paths.js';
import { requireReplicaPlatform } from '../platform.js';
import { decideLayout, type Layout, type LayoutOptions, readLayout, writeLayout } from './layout.js';
import { LocalCluster } from './local-cluster.js';

/**
 * Saves the requested layout and returns the cluster.
 * @throws CliError if it is running with a different layout
 */
export function openForStart(dir: string, requested: LayoutOptions): LocalCluster {
  requireReplicaPlatform();
  const full = path.resolve(dir);
  const found = readLayout(full);
  const before = found && new LocalCluster(full, found);
  // The replicas have no data if the first start failed or the data was removed. In that case any option may be
  // changed, and those that are not given keep their values.
  const existing = before?.hasData() ? found : null;
  const layout = decideLayout(full, existing, {
    ...reusableOptionsOf(found, requested),
    ...defined(requested),
  });
  // While any replica runs, the port and TLS cannot change. Flags and etcd ports can if some replica is stopped.
  if (before !== null && existing !== null && !before.isDown) {
    const running = before.idsOf('running', 'paused', 'cut-off');
    const areAllUp = running.length === before.ids.length;
    const runningError = (how: string): CliError =>
      refused(`the cluster in ${full} is up ${how} stop it with: ${clusterCommand('down', dir)}`);
    if (layout.port !== existing.port)
      throw runningError(`at port ${existing.port} (replicas ${running.join(', ')}): to change its port`);
    if (areAllUp && layout.etcd !== existing.etcd) throw runningError('with different etcd ports:');
    if (layout.secure !== existing.secure) throw runningError('without TLS:');
    if (areAllUp && !isDeepStrictEqual(layout.flags, existing.flags))
      throw runningError(
        `${existing.flags.length === 0 ? 'without flags' : `with ${existing.flags.join(' ')}`}: to change them`,
      );
  }
  writeLayout(full, layout);
  return openExisting(dir);
}

/** --replicas and --sites both set the number of replicas, so either one replaces both of the earlier values. */
function reusableOptionsOf(found: Layout | null, requested: LayoutOptions): LayoutOptions {
  const setsSize =
    requested.topology !== undefined || (requested.replicas ?? found?.replicas) !== found?.replicas;
  return setsSize ? { ...found, replicas: undefined, topology: undefined } : { ...found };
}

/** Opens the cluster in `dir`. @throws CliError when there is none */
export function openExisting(dir: string): LocalCluster {
  requireReplicaPlatform();
  const full = path.resolve(dir);
  const layout = readLayout(full);
  if (layout === null)
    throw refused(`there is no cluster in ${full}: start one with: ${clusterCommand('up', dir)}`);
  const cluster = new LocalCluster(full, layout);
  // If the cluster requires authentication, use its stored admin token.
  cluster.secrets?.useToken();
  return cluster;
}
