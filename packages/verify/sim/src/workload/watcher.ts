/**
 * A simulated client that watches a key range. It receives events from one replica until that replica dies or ends the
 * watch, or until the watcher decides to switch. It then resumes on another replica where it left off. Sometimes it
 * reads slowly.
 *
 * The watcher checks everything against the reference model, the simulator's own record of what each revision changed.
 * It must receive all events of its range, in order and exactly once. Events arrive in batches, and each batch must
 * name the revision of the previous batch. A batch with `more` set ends in the middle of a revision.
 *
 * The plan (the description of the run) creates watchers that last until the end. Clients also start short watches.
 */
import type { ReplicaId } from '@kvd/paxos';
import {
  decodeServerFrame,
  encodeUnwatch,
  encodeWatch,
  type KvEvent,
  type Revision,
  type WatchMessage,
} from '@kvd/store-protocol';
import { checkInSomeErasureView, showEvent, showModelEvent } from '../checkers/responses.js';
import { safety } from '../checkers/violation.js';
import { type Connections, IGNORE_SERVER_FRAMES, type WatchLink } from '../network/connections.js';
import type { ModelRange } from '../reference/versions.js';
import type { SimCluster } from '../run/cluster.js';
import { Random } from '../run/random.js';
import { BANK, bytesOf, ENTIRE_KEYSPACE, keyAt } from './keys.js';

/** The parts of the simulated world that watchers use. */
interface WatcherWorld extends SimCluster {
  readonly connections: Connections;
}

/** The duration of a short watch, in election timeouts. */
const SHORT_WATCH_ELECTION_TIMEOUTS = 3;
/** Clients' watches are numbered from this id, so that the trace distinguishes them from the plan's watchers. */
const CLIENT_WATCH_ID_BASE = 100;
/** A watcher that switches replicas stays disconnected this many times longer than one that lost its connection. */
const SWITCH_DELAY_FACTOR = 4;

/** Creates the plan's watchers. */
export function createWatchers(world: WatcherWorld): SimWatcher[] {
  return world.plan.operations
    .filter(({ kind }) => kind === 'watch')
    .map(({ seed = 0, key, atMs }, id) => {
      const rangeRandom = new Random(seed, 'watch');
      const range = rangeRandom.pick([
        ENTIRE_KEYSPACE,
        { from: keyAt(key), to: '' },
        { from: 'k', to: 'l' },
        // The keys of the accounts in the bank workload.
        BANK,
      ]);
      const random = rangeRandom.fork('dice');
      const watcher = new SimWatcher(id, range, world, random);
      world.clock.at(atMs, () => {
        // Start at the current revision, at the first one, or at one that may not exist yet.
        const { revision } = world.reference;
        watcher.start(random.pick([0, 1, Math.max(1, revision - 5), revision + 2]));
      });
      return watcher;
    });
}

/** Watches all keys from this revision (0: the current one), initially at this replica, and stops after a while. */
export function startShortWatch(
  world: WatcherWorld,
  client: number,
  replica: ReplicaId,
  fromRevision: Revision,
  random: Random,
): void {
  const watcher = new SimWatcher(CLIENT_WATCH_ID_BASE + client, ENTIRE_KEYSPACE, world, random);
  watcher.start(fromRevision, replica);
  world.clock.after(SHORT_WATCH_ELECTION_TIMEOUTS * world.plan.electionTimeoutMs, () => watcher.end());
}

export class SimWatcher {
  /** The first revision not yet received completely. 0 until a watch from the current revision has been created. */
  next = 0;
  /** Whether events are to include the key's previous value, like etcd's `prev_kv`. */
  private readonly withPrevious: boolean;
  private readonly switchIntervalMs: number;
  private readonly reconnectMs: number;
  private link: WatchLink | null = null;
  private watchId = 0;
  /** The revision that the next batch must name as its predecessor. Null until the watch is created. */
  private previousBatchRevision: number | null = null;
  /** If the last batch ended in the middle of revision `next`, the number of that revision's events received so far. */
  private partialEventCount = 0;
  private isStopped = false;

  constructor(
    readonly id: number,
    private readonly range: ModelRange,
    private readonly world: WatcherWorld,
    private readonly random: Random,
  ) {
    const { electionTimeoutMs } = world.plan;
    this.withPrevious = random.chance(0.6);
    this.switchIntervalMs = electionTimeoutMs * random.pick([2, 8, 80]);
    this.reconnectMs = electionTimeoutMs / 8;
  }

  /** Starts at this revision; 0 means the current one. `first` is the replica to connect to first (default: any). */
  start(revision: Revision, first?: ReplicaId): void {
    this.next = revision;
    this.connect(first);
    this.scheduleSwitch();
  }

  /** Stops watching. */
  end(): void {
    this.isStopped = true;
    this.disconnect();
  }

  /** True if it has received every event that the reference model has for it. */
  get hasCaughtUp(): boolean {
    return this.next === 0 || this.firstMissingEvent(this.world.reference.revision) === undefined;
  }

  describe(): string {
    return `watcher ${this.id} of ${this.range.from || 'everything'} is at revision ${this.next}`;
  }

  private scheduleSwitch(): void {
    this.world.clock.after(this.random.exponential(this.switchIntervalMs), () => {
      if (this.isStopped) return;
      this.disconnect();
      this.connectLater(SWITCH_DELAY_FACTOR);
      this.scheduleSwitch();
    });
  }

  private disconnect(): void {
    const { link } = this;
    this.link = null;
    if (link === null) return;
    if (this.random.chance(0.5)) link.send(encodeUnwatch(this.watchId));
    link.close();
  }

  private connectLater(delayFactor = 1): void {
    this.world.clock.after(this.random.exponential(this.reconnectMs * delayFactor), () => this.connect());
  }

  private connect(to?: ReplicaId): void {
    if (this.isStopped || this.link !== null) return;
    const { world, random } = this;
    const randomReplica = random.pick(world.hosts).id;
    const readsSlowly = random.chance(0.2);
    // Both callbacks ignore a link that the watcher has left since.
    const onFrame = (frame: Uint8Array): void => {
      if (this.link !== link) return;
      decodeServerFrame(frame, {
        ...IGNORE_SERVER_FRAMES,
        onWatchMessage: (watchId, message) => {
          if (watchId === this.watchId) this.onMessage(message);
        },
      });
    };
    const onReplicaDown = (): void => {
      if (this.link !== link) return;
      this.link = null;
      this.connectLater();
    };
    const link = world.connections.watch(this.id, to ?? randomReplica, readsSlowly, onFrame, onReplicaDown);
    if (link === null) return this.connectLater();
    this.link = link;
    this.watchId += 1;
    this.previousBatchRevision = null;
    this.partialEventCount = 0;
    link.send(
      encodeWatch(this.watchId, {
        ...bytesOf(this.range),
        fromRevision: this.next,
        previous: this.withPrevious,
      }),
    );
  }

  private onMessage(message: WatchMessage): void {
    switch (message.type) {
      case 'created':
        if (this.next === 0) this.next = message.revision + 1;
        if (message.revision !== this.next - 1)
          throw this.violation(
            `requested events from revision ${this.next}, but the watch starts after ${message.revision}`,
          );
        this.previousBatchRevision = message.revision;
        return;
      case 'events':
        return this.onEvents(message);
      case 'progress': {
        // The replica claims to have sent everything through this revision.
        const missed = this.firstMissingEvent(message.revision);
        if (missed !== undefined)
          throw this.violation(
            `received progress through revision ${message.revision}, but missed ${missed}`,
          );
        if (message.revision >= this.next) this.partialEventCount = 0;
        this.next = Math.max(this.next, message.revision + 1);
        return;
      }
      case 'ended':
        this.onEnded(message);
    }
  }

  private onEvents({
    previous,
    revision,
    more: isRevisionIncomplete,
    events,
  }: Extract<WatchMessage, { type: 'events' }>): void {
    if (previous !== this.previousBatchRevision)
      throw this.violation(
        `a batch names ${previous} as its predecessor, expected ${this.previousBatchRevision}`,
      );
    this.previousBatchRevision = revision;
    const received = events.map((event) => showEvent(revisionOf(event), event));
    checkInSomeErasureView(this.world.reference.versions, revision, (replicaRevision) => {
      const expected = this.expectedEventsThrough(revision, replicaRevision).slice(this.partialEventCount);
      for (const [i, event] of received.entries())
        if (event !== expected[i])
          throw this.violation(`received ${event}, expected ${expected[i] ?? 'nothing'}`);
      if (!isRevisionIncomplete && received.length < expected.length)
        throw this.violation(`missed ${expected[received.length]}`);
    });
    if (isRevisionIncomplete) {
      // The events of the unfinished revision that earlier batches delivered.
      const receivedEarlier = revision > this.next ? 0 : this.partialEventCount;
      this.partialEventCount =
        receivedEarlier + events.filter((event) => revisionOf(event) === revision).length;
      this.next = revision;
      return;
    }
    this.partialEventCount = 0;
    this.next = revision + 1;
  }

  /** The replica ended the watch. Checks that resuming at `resumeRevision` skips only compacted events. */
  private onEnded({ code, message, resumeRevision }: Extract<WatchMessage, { type: 'ended' }>): void {
    const compactRevision = this.world.reference.compactRevisionOf(this.range);
    if (code === 'KVD_BAD_REQUEST') throw this.violation(`was ended: ${message}`);
    if (code === 'KVD_COMPACTED') {
      if (this.next > compactRevision) throw this.violation(`was wrongly ended as compacted: ${message}`);
      if (resumeRevision > compactRevision + 1)
        throw this.violation(
          `must resume at ${resumeRevision}, but the compact revision is ${compactRevision}`,
        );
      this.next = Math.max(this.next, resumeRevision);
    } else if (this.next > 0) {
      const missed = this.firstMissingEvent(resumeRevision - 1);
      if (missed !== undefined)
        throw this.violation(`must resume at ${resumeRevision}, which skips ${missed}`);
    }
    this.link?.close();
    this.link = null;
    this.connectLater();
  }

  /** The first event through `lastRevision` that the watcher has not received, if there is one. */
  private firstMissingEvent(lastRevision: number): string | undefined {
    return this.expectedEventsThrough(lastRevision)[this.partialEventCount];
  }

  /** The events that the watcher must receive, as text, from revision `next` through `lastRevision`. */
  private expectedEventsThrough(lastRevision: number, replicaRevision?: number): string[] {
    return this.world.reference.versions
      .events(this.range, this.next, lastRevision, replicaRevision)
      .flatMap(({ revision, events }) =>
        events.map((event) => showModelEvent(revision, event, this.withPrevious)),
      );
  }

  private violation(what: string): Error {
    return safety('watch', `watcher ${this.id} of ${this.range.from || 'everything'}: ${what}`);
  }
}

function revisionOf(event: KvEvent): number {
  return event.type === 'put' ? event.entry.modRevision : event.modRevision;
}
