/** The page of `log.metrics()`: the metrics of the log, as in the daemon, and those of the application's machine. */
import { defineMetrics, renderMetrics, type ReplicaHost } from '@kvd/host';
import { countRepairs } from '@kvd/log-directory';
import type { MachineReplica, MachineStatus } from '@kvd/machine';
import type { ClientPort } from './clients/client-port.js';

/** `npm run docs:reference` copies them to docs/reference/METRICS.md. */
export const MACHINE_METRICS = defineMetrics<
  MachineStatus & { readonly timeAheadMs: number; readonly divergences: number }
>([
  ['kvd_machine_index', 'The index of the last command that this replica has applied', ({ index }) => index],
  ['kvd_machine_version', 'The version of `apply()` that is in effect', ({ version }) => version],
  [
    'kvd_machine_pending_commands',
    'Commands that were submitted at this replica, and have no outcome yet',
    ({ pendingCommands }) => pendingCommands,
  ],
  [
    'kvd_machine_lag_commands member',
    'Commands that a member has yet to apply; only the leader reports it, and only where it is known',
    ({ members }) =>
      Object.fromEntries(
        members.flatMap(({ id, lagCommands }) => (lagCommands === null ? [] : [[id, lagCommands]])),
      ),
  ],
  [
    'kvd_machine_divergences',
    "How often this replica's outcomes or its `hash()` have differed from the majority's; reported until the file `repairs` in the data directory is deleted",
    ({ divergences }) => divergences,
  ],
  [
    'kvd_machine_snapshot_index',
    "The index of the last command in this replica's latest snapshot",
    ({ snapshotIndex }) => snapshotIndex,
  ],
  [
    'kvd_machine_snapshot_failed',
    '1 if the last snapshot could not be written',
    ({ snapshotError }) => snapshotError !== '',
  ],
  [
    'kvd_machine_time_ahead_seconds',
    "How far the time that commands get is ahead of the replicas' clocks",
    ({ timeAheadMs }) => timeAheadMs / 1_000,
  ],
]);

export async function metricsPage(
  host: ReplicaHost,
  replica: MachineReplica,
  clients: ClientPort | null,
): Promise<string> {
  await host.diskSpace.measure();
  const status = replica.status();
  const labels = { replica: String(status.id) };
  // The replica is ready for the application only once it has caught up.
  const logPage = renderMetrics(
    host.metrics.metrics,
    { ...replica.log.status(), ready: status.ready },
    labels,
  );
  const divergences = countRepairs(host.diskSpace.read().repairs.filter(({ part }) => part === 'divergence'));
  const values = { ...status, timeAheadMs: replica.clock.aheadMs, divergences };
  const clientPages = clients === null ? [] : [clients.metricsPage(replica, labels)];
  return [logPage, renderMetrics(MACHINE_METRICS, values, labels), ...clientPages].join('\n');
}
