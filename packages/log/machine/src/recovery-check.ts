/** Decides whether a replica may go on with what it has recovered from its disk, and says what to do if it may not. */
import type { LogHandle } from '@kvd/log-core';
import { KvdError } from '@kvd/protocol';
import { INITIAL_SNAPSHOT } from './snapshots/initial-snapshot.js';
import { MachineError } from './driver/machine-driver.js';
import type { MachineState } from './state/machine-state.js';

/** Called after the replay. @throws KvdError */
export function checkRecovered(log: LogHandle, { driver, index, initial }: MachineState): void {
  const mayHavePeer = mayHavePeerWithState(log);
  if (log.serving.isStateBehindLog) {
    if (mayHavePeer) return;
    if (initial.isOnlyDamage)
      throw new KvdError(
        'KVD_STORAGE',
        `the file kvd-log/snapshots/${INITIAL_SNAPSHOT} is damaged, the machine's storage must be rebuilt from it, and there is no other member; nothing was changed. The log has all commands: put the machine's storage into the state with which this cluster began, which is usually empty, and delete that file. Or restore a backup with restoreLog()`,
      );
    const { whyReplayWaits } = log.serving;
    if (whyReplayWaits !== '') throw new KvdError('KVD_STORAGE', `nothing was changed: ${whyReplayWaits}`);
    throw new KvdError(
      'KVD_STORAGE',
      'the snapshot is damaged or missing, and neither the log nor another member can replace it; nothing was changed: restore a backup with restoreLog()',
    );
  }
  // The machine gets a command only once the log has it on disk (`persistsOnApply`), so no crash explains this.
  if (driver.index <= index) return;
  const problem = `durableIndex() is ${driver.index}, but this replica's log ends at index ${index}, so the two do not belong together. The machine was not changed`;
  const keep =
    'its storage may be the only copy of the data, so keep it: check the option data, restore kvd-log from the same backup, or import the data into a new cluster through commands';
  // Whether a peer really has the data is unknown: all replicas may have been restored in the same way.
  throw new MachineError(
    mayHavePeer
      ? `${problem}. If another member is ready and has this data, move the machine's storage aside, and the next start copies the state from that member. Otherwise ${keep}`
      : `${problem}. There is no other replica, and ${keep}`,
  );
}

function mayHavePeerWithState({ cluster, identity, options }: LogHandle): boolean {
  const members = cluster.members.map(({ replicaId, role }) => ({ id: replicaId, role }));
  // A replica that joins, or whose log was quarantined, does not know the members yet.
  if (members.length === 0 && !options.mayBootstrap) return true;
  return (members.length > 0 ? members : (options.initialMembers ?? [])).some(
    ({ id, role }) => id !== identity.replicaId && role !== 'witness',
  );
}
