/**
 * Formats the data directory of a member of a new cluster that already has a state. Its log begins above
 * `slot`, with the configuration that names the member.
 *
 * The side file is written first and identity.json last. So an interrupted directory is a used one without an
 * identity. kvd sets it aside and does not found a cluster with it.
 */
import { type ClusterId, type ConfigurationAt, type Identity, levelOf, type Slot } from '@kvd/paxos';
import type { Done, SnapshotInstaller } from '@kvd/replica';
import type { CompactableStore } from '../../database/ordered-store.js';
import {
  type DirectoryDisk,
  encodeIdentity,
  FORMAT_OF_LEVEL_0,
  FORMAT_VERSION,
  formatLogOps,
  freshLog,
  OrderedLogStore,
  formatSide,
  KvState,
  formatStateOps,
  freshState,
} from '../../running/index.js';
import { damaged } from '../../errors.js';
import { asPromise } from '../../as-promise.js';

export interface DirectorySeed {
  readonly identity: Identity;
  readonly clusterId: ClusterId;
  /** `ID=HOST:PORT,…` of all members. */
  readonly founding: string;
  readonly slot: Slot;
  readonly configurations: readonly ConfigurationAt[];
  /** False for a witness. */
  readonly hasState: boolean;
}

export interface StateHashes {
  readonly contentHash: string;
  readonly stateHash: string;
}

/** One directory. Call begin, write for every chunk of the state, finish, release. */
export class SeededDirectory {
  private state: KvState | null = null;
  private installer: SnapshotInstaller | null = null;

  constructor(
    private readonly disk: DirectoryDisk,
    private readonly seed: DirectorySeed,
  ) {}

  /** @throws StoreError */
  async begin(): Promise<void> {
    const { disk, seed } = this;
    disk.createSide(formatSide(freshLog(seed.identity).recovered.marker));
    disk.sync();
    // Made now and not in release(): a crash between two releases would leave a part of the members.
    disk.setReserve(true);
    await this.writeLog();
    if (!seed.hasState) return;
    const store = await disk.openStore('state', true);
    await asPromise<void>((done) => store.batch(formatStateOps(), done));
    this.state = new KvState(store, freshState());
    this.installer = this.state.createInstaller();
  }

  /** Writes a chunk of the new cluster's state. @throws StoreError */
  async write(chunk: Uint8Array): Promise<void> {
    const { installer } = this;
    if (installer !== null) await asPromise<void>((done) => installer.write(chunk, done));
  }

  /** Checks the whole state and closes it. Returns null if there is none. @throws StoreError */
  async finish(): Promise<StateHashes | null> {
    const { seed, installer, state } = this;
    if (installer === null || state === null) return null;
    await asPromise<void>((done) => installer.finish(seed.slot, done));
    const { contentHash, stateHash } = state;
    await this.close();
    return { contentHash, stateHash };
  }

  /** Writes the identity. From now on kvd can start on the directory. */
  release(): void {
    const { identity, clusterId, founding, hasState } = this.seed;
    // The member has a configuration, so it never founds a cluster.
    const level = levelOf(this.seed.configurations.at(-1)?.configuration);
    const written = {
      format: level > 0 ? FORMAT_VERSION : FORMAT_OF_LEVEL_0,
      level,
      ...identity,
      clusterId,
      founding,
      mayFound: false,
      witness: !hasState,
    };
    this.disk.writeText('identity.json', encodeIdentity(written));
  }

  /** Closes what is open. May be called again. */
  async close(): Promise<void> {
    const { state } = this;
    this.state = null;
    this.installer = null;
    if (state !== null) await asPromise<void>((done) => state.close(done));
  }

  private async writeLog(): Promise<void> {
    const { disk, seed } = this;
    const store = await disk.openStore('log', true);
    await asPromise<void>((done) => store.batch(formatLogOps(seed.identity), done));
    const log = logOf(disk, store, seed.identity);
    const { slot, configurations } = seed;
    try {
      const cut = { entries: [], chosenThrough: slot, cutThrough: slot, configurations };
      await asPromise<number>((done) => log.write(cut, done));
    } finally {
      await asPromise<void>((done) => log.close(done));
    }
  }
}

function logOf(disk: DirectoryDisk, store: CompactableStore, identity: Identity): OrderedLogStore {
  // Only called when a failed log is opened again, which does not happen here.
  const verify = (done: Done<void>): void => done(damaged('a log that is being made'), undefined);
  return new OrderedLogStore({ store, side: disk.openSide(), verify }, freshLog(identity));
}
