/** The response of GET /v1/status: the fields of the daemon's that describe the log, and those of the machine. */
import type { TlsReport } from '@kvd/host';
import type { Repair } from '@kvd/log-directory';
import type { MachineReplica } from '@kvd/machine';
import type { DuplicateIncarnationReport } from '@kvd/transport';

/** What only the host knows. */
export interface HostStatus {
  /** The version of kvd. */
  readonly release: string;
  /** The cluster version that a release must support to open the directory. */
  readonly dataLevel: number;
  /** The free space in bytes if the replica has released its reserve, and otherwise null. */
  readonly roomLeftBytes: number | null;
  /** Replica ids under which two processes are running, on copies of one data directory. */
  readonly twins: readonly DuplicateIncarnationReport[];
  readonly repairs: readonly Repair[];
  readonly tls: TlsReport | null;
}

/**
 * `machineVersion` is the newest version that a member's machine has, and `activeMachineVersion` the one in effect. As
 * at the daemon, `version` is the release of kvd.
 */
export function statusJson(replica: MachineReplica, host: HostStatus): object {
  // The log's hash covers the commands, and says nothing about the machine's state.
  const { whyNotReady: _whyNotReady, stateHash: _stateHash, ...log } = replica.log.status();
  const { ready, reason, index, firstIndex, snapshotIndex, snapshotError, version, members } =
    replica.status();
  const memberOf = (id: number) => members.find((member) => member.id === id);
  const { release, dataLevel, roomLeftBytes, twins, repairs, tls } = host;
  return {
    service: 'kvd/log',
    ...log,
    reachable: true,
    version: release,
    dataLevel,
    ready,
    reason,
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
    ...(tls !== null && { tls }),
  };
}
