/**
 * Brings the snapshot of index 0 to a replica that was not an initial member (initial-snapshot.ts). It then replays the log
 * like the others, and so has the whole log.
 *
 * Rule: its state is a copy (S12), unless the sender has built its own from that file, and a majority has agreed with it after a command.
 * Why it matters: an initial member may have begun with a wrong state, and the two would outvote the only right one.
 *
 * It asks one peer at a time, for one block at a time. If no peer has the file, the log fetches a regular snapshot instead.
 */
import type { LogHandle } from '@kvd/log-core';
import type { ReplicaId } from '@kvd/paxos';
import { supports } from '@kvd/protocol';
import type { DraftFile } from '../ports.js';
import { withFile } from '../files/whole-files.js';
import type { Message } from '../wire.js';
import { INITIAL_SNAPSHOT } from './initial-snapshot.js';
import type { MachineState } from '../state/machine-state.js';
import { headIn, readBlockAt, SnapshotVerifier } from './snapshot-file.js';

/** A query is repeated after each heartbeat interval, and a peer is given up after this many election timeouts of silence. */
const PATIENCE_ELECTIONS = 5;
const NO_BLOCK = new Uint8Array(0);

interface Download {
  readonly from: ReplicaId;
  readonly verifier: SnapshotVerifier;
  draft: DraftFile | null;
  offset: number;
  /** How long the block at `offset` has been awaited, or null while one is being stored. */
  silentTicks: number | null;
}

export class InitialSnapshotTransfer {
  private download: Download | null = null;
  private readonly failedPeers = new Set<ReplicaId>();

  constructor(
    private readonly log: LogHandle,
    private readonly state: MachineState,
  ) {}

  /** True while the log must not fetch a regular snapshot. */
  get isActive(): boolean {
    const { initial } = this.state;
    return this.download !== null || (initial.isAwaited && !initial.isUnavailable);
  }

  tick(): void {
    const { download } = this;
    const { toTicks, options } = this.log;
    if (download === null) return this.begin();
    if (download.silentTicks === null) return;
    download.silentTicks += 1;
    if (download.silentTicks > toTicks(PATIENCE_ELECTIONS * options.electionTimeoutMs)) this.end(download);
    else if (download.silentTicks % toTicks(options.heartbeatMs) === 0) this.query(download);
  }

  close(): void {
    if (this.download !== null && this.download.silentTicks !== null) this.end(this.download);
  }

  private begin(): void {
    if (!this.isActive) return;
    const { peers, cluster, leadership } = this.log;
    const source = peers.all.find(
      ({ identity: { replicaId }, supportedVersion }) =>
        supports(supportedVersion, 'initial-snapshot-transfer') &&
        !this.failedPeers.has(replicaId) &&
        !cluster.members.some((member) => member.replicaId === replicaId && member.role === 'witness'),
    );
    if (source === undefined) {
      this.state.initial.isUnavailable = leadership.leader !== 0;
      return;
    }
    const from = source.identity.replicaId;
    this.download = { from, verifier: new SnapshotVerifier(), draft: null, offset: 0, silentTicks: 0 };
    this.query(this.download);
  }

  private query({ from, offset }: Download): void {
    this.log.peers.send<Message>(from, { type: 'initial-snapshot-query', offset });
  }

  onQuery(from: ReplicaId, { offset }: Message<'initial-snapshot-query'>): void {
    const { initial, ports, snapshots } = this.state;
    if (initial.isExpected) return;
    // A later snapshot may be the repair of a state that began wrongly.
    const isAgreed = snapshots.latest === null && this.log.trust.agreedIndex > 0;
    void withFile(ports.files, INITIAL_SNAPSHOT, (file) => readBlockAt(file, offset))
      .catch(() => NO_BLOCK)
      .then((block) =>
        this.log.peers.send<Message>(from, { type: 'initial-snapshot-block', offset, block, isAgreed }),
      );
  }

  onBlock(from: ReplicaId, { offset, block, isAgreed }: Message<'initial-snapshot-block'>): void {
    const { download } = this;
    if (download?.from !== from || download.offset !== offset || download.silentTicks === null) return;
    download.silentTicks = null;
    // The message's memory may be reused.
    this.state.queue.complete(this.store(download, Buffer.from(block), isAgreed), (error, isComplete) => {
      if (error !== null || isComplete || this.state.queue.isClosed) return this.end(download);
      download.offset += block.length;
      download.silentTicks = 0;
      this.query(download);
    });
  }

  /** Returns true after the last block. @throws if the peer has no file that this program can use, or the disk fails */
  private async store(download: Download, block: Buffer, isAgreed: boolean): Promise<boolean> {
    const { driver, ports, initial } = this.state;
    const head = headIn(download.verifier.verify(block));
    // The program may no longer read that format, and will not replay the commands of that version (replay-guard.ts).
    if (head !== null && head.version < driver.version)
      throw new Error('the snapshot is of an older version');
    download.draft ??= await ports.files.createDraft();
    await download.draft.append(block);
    if (!download.verifier.isComplete) return false;
    if (!isAgreed && initial.isAwaited) this.log.state.markAsCopy();
    await initial.install(download.draft);
    return true;
  }

  private end({ from, draft }: Download): void {
    this.download = null;
    this.failedPeers.add(from);
    void draft?.discard();
    if (this.state.queue.isClosed) return;
    this.begin();
    this.log.loop.drainAtEndOfTurn();
  }
}
