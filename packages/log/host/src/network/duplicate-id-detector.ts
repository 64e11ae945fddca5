/**
 * Finds out that this replica was started with the id of a member that is running. The other members keep sending to
 * that member, so this replica hears nothing from them, and has to ask why.
 *
 * It only reports. The member may be about to be stopped, and this replica then takes its place as after a lost disk.
 */
import type { LogStatus } from '@kvd/log-core';
import { clearInterval, setInterval } from '@kvd/socket';
import type { PeerMesh } from '@kvd/transport';
import { type Asker, queryAll } from './discovery.js';

const POLL_MS = 500;

export interface DuplicateIdDetectorPorts {
  status(): Pick<LogStatus, 'id' | 'incarnation' | 'members'>;
  /** Its signal stops the detector. */
  readonly asker: Asker;
}

/** Keeps `mesh.duplicateIdAddress` up to date until this replica is a member. `join` is the option of that name. */
export function watchForDuplicateId(
  mesh: PeerMesh,
  join: readonly string[],
  ports: DuplicateIdDetectorPorts,
): void {
  let isQuerying = false;
  const poll = async (): Promise<void> => {
    if (!mesh.isStarted || isQuerying) return;
    const { id, incarnation, members } = ports.status();
    const isMember = members.some((member) => member.incarnation === incarnation);
    if (isMember) clearInterval(timer);
    isQuerying = true;
    const cluster = await queryAll(isMember ? [] : silentAddresses(mesh, join), () => undefined, ports.asker);
    isQuerying = false;
    const rival = cluster?.members.find((member) => member.id === id && member.incarnation !== incarnation);
    mesh.duplicateIdAddress = rival?.connected === true ? rival.address : '';
  };
  const timer = setInterval(() => void poll(), POLL_MS);
  timer.unref();
  ports.asker.signal?.addEventListener('abort', () => clearInterval(timer));
}

/** The replicas that accept this one's connection, but open none in return. A sole member with this id is no peer. */
function silentAddresses(mesh: PeerMesh, join: readonly string[]): readonly string[] {
  const peers = mesh.stats();
  if (peers.length === 0) return join;
  return peers.filter(({ connected, incoming }) => connected && !incoming).map(({ address }) => address);
}
