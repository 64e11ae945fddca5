/** Wires the listener of the etcd API (--etcd) to the components that it uses. */
import { EtcdListener } from '../etcd/etcd-listener.js';
import type { EtcdOptions } from '../options/kvd-options.js';
import type { Components } from './components.js';
import type { DaemonContext } from './context.js';

/** @throws StartError if its port cannot be bound */
export function openEtcdListener(
  etcd: EtcdOptions,
  { options, state, certificates, protectedMode, trace }: DaemonContext,
  { replica, access, host, metrics }: Components,
): Promise<EtcdListener> {
  return EtcdListener.open(etcd, {
    replica,
    requesters: access.requesters,
    auditLog: access.auditLog,
    certificates,
    protectedMode,
    trace,
    dataDirectory: options.dataDirectory,
    state,
    isDiskFull: () => host.isDiskFull,
    metrics: () => metrics.text('etcd'),
    authorizer: access.authorizer,
    originRules: access.originRules,
    connections: access.connections,
  });
}
