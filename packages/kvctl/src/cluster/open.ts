/** Opens the local cluster in a directory, either to start it or as it is. */
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { defined } from '../context.js';
import { type CliError, refused } from '../errors.js';
import { clusterCommand } from '../paths.js';
import { requireReplicaPlatform } from '../platform.js';
import { decideLayout, type LayoutOptions, readLayout, writeLayout } from './layout.js';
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
  const present = before?.hasData() ? found : null;
  const layout = decideLayout(full, present, { ...found, ...defined(requested) });
  if (before !== null && present !== null && !before.isDown) {
    const running = before.idsOf('running', 'paused', 'cut-off');
    const areAllUp = running.length === before.ids.length;
    const isUp = (how: string): CliError =>
      refused(`the cluster in ${full} is up ${how} stop it with: ${clusterCommand('down', dir)}`);
    if (layout.port !== present.port)
      throw isUp(`at port ${present.port} (replicas ${running.join(', ')}): to change its port`);
    if (areAllUp && layout.etcd !== present.etcd) throw isUp('with different etcd ports:');
    if (layout.secure !== present.secure) throw isUp('without TLS:');
    if (areAllUp && !isDeepStrictEqual(layout.flags, present.flags))
      throw isUp(
        `${present.flags.length === 0 ? 'without flags' : `with ${present.flags.join(' ')}`}: to change them`,
      );
  }
  writeLayout(full, layout);
  return openExisting(dir);
}

/** Opens the cluster in `dir`. @throws CliError when there is none */
export function openExisting(dir: string): LocalCluster {
  requireReplicaPlatform();
  const full = path.resolve(dir);
  const layout = readLayout(full);
  if (layout === null)
    throw refused(`there is no cluster in ${full}: start one with: ${clusterCommand('up', dir)}`);
  const cluster = new LocalCluster(full, layout);
  cluster.secrets?.useToken();
  return cluster;
}
