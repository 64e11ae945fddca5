/** The response of GET /v1/status: the fields of the daemon's that describe the log, and those of the machine. */
import type { HostStatus, TlsReport } from '@kvd/host';
import type { MachineReplica } from '@kvd/machine';

/** Less is ordinary clock drift. */
const REPORTED_AHEAD_MS_MIN = 500;

export interface LogHostStatus extends HostStatus {
  /** The version of kvd. */
  readonly release: string;
  readonly tls: TlsReport | null;
}

/**
 * `machineVersion` is the newest version that a member's machine has, and `activeMachineVersion` the one in effect. As
 * at the daemon, `version` is the release of kvd.
 */
export function statusJson(replica: MachineReplica, host: LogHostStatus): object {
  // The log's hash covers the commands, and says nothing about the machine's state.
  const { whyNotReady: _whyNotReady, stateHash: _stateHash, ...log } = replica.log.status();
  const { ready, reason, index, firstIndex, snapshotIndex, snapshotError, version, members } =
    replica.status();
  const timeAheadMs = replica.clock.aheadMs;
  const memberOf = (id: number) => members.find((member) => member.id === id);
  const { release, dataLevel, roomLeftBytes, twins, repairs, unrepairedDamage, tls } = host;
  return {
    service: 'kvd/log',
    ...log,
    reachable: true,
    version: release,
    dataLevel,
    ready,
    reason,
    // For archivers. `cutThrough` does not show the history before a gap in the log.
    logKeptFrom: replica.log.heldSlots.truncatedThrough + 1,
    wallMs: Date.now(),
    ...(timeAheadMs >= REPORTED_AHEAD_MS_MIN && { timeAheadMs }),
    // A witness runs no machine.
    ...(replica.state !== null && {
      index,
      firstIndex,
      snapshotIndex,
      snapshotError,
      machineVersion: replica.state.driver.version,
      activeMachineVersion: version,
    }),
    members: log.members.map((member) => ({
      ...member,
      lagCommands: memberOf(member.id)?.lagCommands ?? null,
    })),
    ...(roomLeftBytes !== null && { roomLeftBytes }),
    ...(twins.length > 0 && { twins }),
    ...(repairs.length > 0 && { repairs }),
    ...(unrepairedDamage !== null && { unrepairedDamage }),
    ...(tls !== null && { tls }),
  };
}
