/**
 * The simulated network between replicas: connections that open and break, and frames of real bytes that are delayed,
 * lost, duplicated and reordered. It identifies machines by number and never inspects a frame. As in kvd, a replica
 * dials the peers that it wants to send to, and is notified of the peers that dial it.
 *
 * Real connections keep frames in order and lose none while they are open. This network is deliberately worse. Urgent
 * frames are ordered separately, as if they used another connection.
 */
import type { Identity, ReplicaId } from '@kvd/paxos';
import { AHEAD_LEVEL } from '@kvd/protocol';
import type { NetworkNode } from './network-node.js';
import type { VirtualClock } from '../run/clock.js';
import { type RunJournal, MARK } from '../run/event-log.js';
import type { NetworkConditions } from '../plan/plan.js';
import type { Random } from '../run/random.js';

/** The timeout after which a silent connection is dropped. */
const SILENCE_MS = 1500;
const CONNECT_MS = 20;
const RESET_MS = 3;
/** If frames can outlast their connection, this fraction of them is delayed by up to `LATE_MS` more. */
const LATE = 0.02;
const LATE_MS = 1500;
/** The maximum number of bytes in flight on one connection. Above this limit, sends are rejected (backpressure). */
const QUEUE_BYTES_MAX = 4 * 1024 * 1024;
/** A frame longer than this does not arrive all at once, so the receiver can tell that it is in transit. */
const LONG_BYTES = 1024;

interface LinkEnd {
  readonly station: NetworkNode;
  /** True when the process at this end believes that the connection is open. */
  open: boolean;
  /** The replica at the other end, as known to the process at this end. */
  peer: Identity | null;
  outbox: Uint8Array[];
  lastArrivalMs: number;
  /** When the last urgent frame arrives. */
  lastAheadMs: number;
  bytesUnderWay: number;
}

interface Link {
  readonly ends: readonly [LinkEnd, LinkEnd];
  up: boolean;
  /** The number of the current connection. Frames and notifications from earlier connections are ignored. */
  epoch: number;
  connecting: boolean;
}

export class Network {
  private readonly stations: NetworkNode[] = [];
  private readonly links: Link[] = [];
  private readonly byPair = new Map<number, Link>();
  private readonly up = new Set<NetworkNode>();
  /** The blocked directed pairs of machines, each with the number of faults that block it. */
  private readonly blocks = new Map<number, number>();
  /** The links with a non-empty outbox, each with the sending machine. */
  private readonly full: [Link, NetworkNode][] = [];

  constructor(
    stations: readonly NetworkNode[],
    public weather: NetworkConditions,
    private readonly clock: VirtualClock,
    private readonly random: Random,
    private readonly journal: RunJournal,
    /** If true, frames sent in the same event loop turn are transmitted together. */
    private readonly coalesce: boolean,
    /**
     * If true, frames arrive even after their connection has ended, as long as the receiving process is still running.
     */
    private readonly hasLateFrames: boolean,
  ) {
    for (const station of stations) this.add(station);
  }

  /** Adds a machine. */
  add(station: NetworkNode): void {
    for (const other of this.stations) {
      const link: Link = { ends: [newEnd(other), newEnd(station)], up: false, epoch: 0, connecting: false };
      this.links.push(link);
      this.byPair.set(pair(other.number, station.number), link);
      this.byPair.set(pair(station.number, other.number), link);
    }
    this.stations.push(station);
  }

  /**
   * True if a long frame is in flight from one machine to the other, in which case urgent frames may be sent ahead of
   * it.
   */
  isLate(from: NetworkNode, to: NetworkNode): boolean {
    if (Math.min(from.level, to.level) < AHEAD_LEVEL) return false;
    const end = this.byPair.get(pair(from.number, to.number))?.ends.find(({ station }) => station === from);
    return end !== undefined && end.open && end.bytesUnderWay > LONG_BYTES;
  }

  send(from: NetworkNode, to: NetworkNode, bytes: Uint8Array, isAhead = false): boolean {
    const link = this.byPair.get(pair(from.number, to.number));
    if (link === undefined || !from.dials(to)) return false;
    const [end] = endsOf(link, from);
    if (!end.open || end.bytesUnderWay > QUEUE_BYTES_MAX) return false;
    end.bytesUnderWay += bytes.length;
    if (isAhead || !this.coalesce) {
      this.transmit(link, from, bytes, isAhead ? 'lastAheadMs' : 'lastArrivalMs');
      return true;
    }
    if (end.outbox.length === 0) this.full.push([link, from]);
    end.outbox.push(bytes);
    return true;
  }

  /** The replicas from which a long frame is in flight to this machine. */
  arriving(station: NetworkNode): ReplicaId[] {
    const others = this.linksOf(station).map((link) => endsOf(link, station)[1]);
    return others.filter(({ bytesUnderWay }) => bytesUnderWay > LONG_BYTES).map((other) => other.station.id);
  }

  /** Sends what the last event wrote. Called after every event. */
  flush(): void {
    if (this.full.length === 0) return;
    for (const [link, from] of this.full.splice(0)) {
      const [end, { station }] = endsOf(link, from);
      const frames = end.outbox.splice(0);
      if (frames.length === 0) continue;
      const frame = frames.length === 1 ? (frames[0] as Uint8Array) : Buffer.concat(frames);
      if (frames.length > 1) this.journal.recording?.onJoined(station.number, frames, frame);
      this.transmit(link, from, frame);
    }
  }

  stationUp(station: NetworkNode): void {
    this.up.add(station);
    for (const link of this.linksOf(station)) this.connect(link);
  }

  /** Called when a process has ended. Resets its connections. */
  stationDown(station: NetworkNode): void {
    this.up.delete(station);
    for (const link of this.linksOf(station)) {
      const [own, other] = endsOf(link, station);
      // The dead process is not notified.
      own.open = false;
      own.peer = null;
      dropFrames(own);
      this.breakLink(link, this.isBlocked(station.number, other.station.number) ? SILENCE_MS : RESET_MS);
    }
  }

  /** Called when the set of peers that this machine dials has changed. */
  redial(station: NetworkNode): void {
    for (const link of this.linksOf(station)) {
      if (!link.up) {
        this.connect(link);
        continue;
      }
      const [, end] = endsOf(link, station);
      const { epoch } = link;
      this.clock.after(this.random.between(0, RESET_MS), () =>
        end.station.deliver(() => {
          if (link.epoch === epoch && end.open) this.noticeDialler(end, station);
        }),
      );
    }
  }

  block(from: number, to: number, noticed: boolean): void {
    const key = pair(from, to);
    this.blocks.set(key, (this.blocks.get(key) ?? 0) + 1);
    const link = this.byPair.get(key);
    if (!noticed || link === undefined) return;
    const { epoch } = link;
    this.clock.after(SILENCE_MS, () => {
      if (link.epoch === epoch && link.up && this.isBlocked(from, to)) this.breakLink(link, 0);
    });
  }

  unblock(from: number, to: number): void {
    const key = pair(from, to);
    const count = (this.blocks.get(key) ?? 0) - 1;
    if (count > 0) this.blocks.set(key, count);
    else this.blocks.delete(key);
    const link = this.byPair.get(key);
    if (link !== undefined) this.connect(link);
  }

  private isBlocked(from: number, to: number): boolean {
    return this.blocks.has(pair(from, to));
  }

  /** `order` selects the sequence of frames, normal or urgent, behind which this frame arrives. */
  private transmit(
    link: Link,
    sender: NetworkNode,
    bytes: Uint8Array,
    order: 'lastArrivalMs' | 'lastAheadMs' = 'lastArrivalMs',
  ): void {
    const { random, weather } = this;
    const [from, to] = endsOf(link, sender);
    const receiver = to.station;
    this.journal.markBytes(MARK.send, sender.number * 16 + receiver.number, bytes);
    const { identity } = sender;
    const lost =
      !link.up ||
      identity === null ||
      this.isBlocked(sender.number, receiver.number) ||
      random.chance(weather.loss);
    const copies = lost ? 0 : random.chance(weather.duplication) ? 2 : 1;
    if (copies === 0) {
      from.bytesUnderWay -= bytes.length;
      this.journal.say(sender.id, () => `a frame to replica ${receiver.id} is lost`);
      return;
    }
    const { epoch } = link;
    const { life } = receiver;
    const isVoid = (): boolean => link.epoch !== epoch && !(this.hasLateFrames && receiver.life === life);
    for (let copy = 0; copy < copies; copy++) {
      let atMs = this.clock.nowMs + weather.delayMs + random.exponential(weather.jitterMs);
      if (random.chance(weather.reordering)) atMs += random.between(0, 10 * (weather.jitterMs + 1));
      else atMs = Math.max(atMs, to[order]);
      if (copy === 0) to[order] = Math.max(to[order], atMs);
      if (this.hasLateFrames && random.chance(LATE)) atMs += random.between(0, LATE_MS);
      this.clock.at(atMs, () => {
        if (isVoid()) return;
        if (copy === 0 && link.epoch === epoch) from.bytesUnderWay -= bytes.length;
        if (this.isBlocked(sender.number, receiver.number)) return;
        receiver.deliver(() => {
          if (isVoid()) return;
          this.journal.markBytes(MARK.deliver, receiver.number * 16 + sender.number, bytes);
          receiver.onFrame(identity as Identity, bytes);
        });
      });
    }
  }

  private connect(link: Link): void {
    if (link.up || link.connecting) return;
    link.connecting = true;
    this.clock.after(this.random.between(1, CONNECT_MS), () => {
      link.connecting = false;
      const [{ station: a }, { station: b }] = link.ends;
      if (link.up || !this.up.has(a) || !this.up.has(b)) return;
      if (this.isBlocked(a.number, b.number) || this.isBlocked(b.number, a.number)) return;
      if (!a.accepts(b) || !b.accepts(a)) return;
      if (!a.dials(b) && !b.dials(a)) return;
      link.up = true;
      link.epoch += 1;
      this.announce(link, a);
      this.announce(link, b);
    });
  }

  private announce(link: Link, station: NetworkNode): void {
    const [end, { station: other }] = endsOf(link, station);
    const { epoch } = link;
    end.station.deliver(() => {
      if (link.epoch !== epoch || other.identity === null) return;
      this.forget(end);
      end.open = true;
      end.bytesUnderWay = 0;
      this.noticeDialler(end, other);
    });
  }

  /** Notifies a process when the other side starts or stops dialing it. */
  private noticeDialler(end: LinkEnd, other: NetworkNode): void {
    const { peer, station } = end;
    const wants = other.dials(station);
    if (wants && peer === null && other.identity !== null) {
      end.peer = other.identity;
      station.onConnected(other.identity, other.address);
    } else if (!wants && peer !== null) {
      end.peer = null;
      station.onDisconnected(peer);
    }
  }

  /** Ends the connection. Frames in flight are lost, and each side is notified after `afterMs`. */
  private breakLink(link: Link, afterMs: number): void {
    if (!link.up) return;
    link.up = false;
    link.epoch += 1;
    const { epoch } = link;
    for (const end of link.ends) {
      dropFrames(end);
      this.clock.after(afterMs, () => {
        end.station.deliver(() => {
          if (link.epoch === epoch) this.forget(end);
        });
      });
    }
    this.clock.after(afterMs + CONNECT_MS, () => this.connect(link));
  }

  private forget(end: LinkEnd): void {
    const { peer } = end;
    end.open = false;
    end.peer = null;
    dropFrames(end);
    if (peer !== null) end.station.onDisconnected(peer);
  }

  private linksOf(station: NetworkNode): Link[] {
    return this.links.filter(({ ends }) => ends[0].station === station || ends[1].station === station);
  }
}

/** Returns this machine's end of the link, then the other end. */
function endsOf({ ends: [a, b] }: Link, station: NetworkNode): [LinkEnd, LinkEnd] {
  return a.station === station ? [a, b] : [b, a];
}

function newEnd(station: NetworkNode): LinkEnd {
  return { station, open: false, peer: null, outbox: [], lastArrivalMs: 0, lastAheadMs: 0, bytesUnderWay: 0 };
}

/** Drops the frames that this end has sent. No more of them arrive, whether or not its process notices. */
function dropFrames(end: LinkEnd): void {
  end.outbox = [];
  end.bytesUnderWay = 0;
}

function pair(from: number, to: number): number {
  return from * 256 + to;
}
