/**
 * A replica that does not vote yet tells its peers why it stops by itself, so that addMember() can name the cause. The
 * notice is a message between hosts, which may be lost, and which a release without this class ignores.
 */
import type { ConnectedPeer, ReplicatedLog } from '@kvd/log-core';

const TOPIC = 'stop-notice';
const REASON_BYTES_MAX = 512;

interface Notice {
  readonly reason: string;
  /** The sender's connections when the notice arrived. Any other belongs to a later process. */
  readonly peers: readonly ConnectedPeer[];
}

export class StopNotices {
  private readonly notices = new Map<number, Notice>();

  constructor(private readonly log: ReplicatedLog) {}

  send(reason: Error): void {
    const { cluster, identity, peers } = this.log.handle;
    const member = cluster.members.find(({ incarnation }) => incarnation === identity.incarnation);
    if (member !== undefined && member.role !== 'learner') return;
    const body = Buffer.from(reason.message).subarray(0, REASON_BYTES_MAX);
    for (const peer of peers.all) this.log.sendToHost(peer.identity.replicaId, TOPIC, body);
  }

  onHostMessage(from: number, topic: string, body: Uint8Array): void {
    if (topic === TOPIC)
      this.notices.set(from, { reason: Buffer.from(body).toString(), peers: this.peersWithId(from) });
  }

  /** Forgets the notices of replicas that have started again. */
  tick(): void {
    for (const [id, { peers }] of this.notices)
      if (this.peersWithId(id).some((peer) => !peers.includes(peer))) this.notices.delete(id);
  }

  /** Why the replica has stopped, or null if it has not said so, or has connected again since. */
  reasonOf(id: number): string | null {
    this.tick();
    return this.notices.get(id)?.reason ?? null;
  }

  private peersWithId(id: number): readonly ConnectedPeer[] {
    return this.log.handle.peers.all.filter(({ identity }) => identity.replicaId === id);
  }
}
