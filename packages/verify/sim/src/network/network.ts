/**
 * The simulated network between replicas: connections that open and break, and frames of real bytes that are delayed,
 * lost, duplicated and reordered. It identifies machines by number and never inspects a frame.
 *
 * Each pair of machines has one `Link`, which stands for the connections in both directions. As in kvd, a replica can
 * send only to the peers that it dials, and is notified of the peers that dial it.
 *
 * Real connections keep frames in order and lose none while they are open. This network is deliberately worse. Urgent
 * frames (heartbeats that must not wait behind a long frame) are ordered separately, as if they used another
 * connection.
 *
 * A `NetworkNode` is a machine. `node.deliver(task)` hands an event to the machine's process, and `processNumber`
 * changes when that process restarts.
 */
import { isPooled } from '@kvd/protocol';
import type { Identity, ReplicaId } from '@kvd/paxos';
import { SEND_DELAY_MS } from '@kvd/log-core';
import type { NetworkNode } from './network-node.js';
import type { VirtualClock } from '../run/clock.js';
import { type EventLog, EVENT_KIND } from '../run/event-log.js';
import type { NetworkConditions } from '../plan/plan.js';
import type { Random } from '../run/random.js';

/** The timeout after which a silent connection is dropped. */
const SILENCE_MS = 1500;
/** The maximum time to establish a connection. */
const CONNECT_MS = 20;
/** Between sites, a handshake also takes this many one-way trips. */
const HANDSHAKE_TRIPS = 4;
/** The time until a machine learns that its peer has closed the connection. */
const RESET_MS = 3;
/** With `hasLateFrames`, this fraction of all frames is delayed by up to `LATE_MS` more. */
const LATE_FRAME_PROBABILITY = 0.02;
const LATE_MS = 1500;
/** The maximum number of bytes in flight on one connection. Above this limit, sends are rejected (backpressure). */
const QUEUE_BYTES_MAX = 4 * 1024 * 1024;
/** A frame longer than this does not arrive all at once, so the receiver can tell that it is in transit. */
const LONG_BYTES = 1024;

/** An urgent frame may overtake others. A delayed one waits for the next normal one, or for SEND_DELAY_MS. */
export type Urgency = 'urgent' | 'normal' | 'delayed';

interface LinkEnd {
  readonly node: NetworkNode;
  /** True when the process at this end believes that the connection is open. */
  open: boolean;
  /** The replica that dials this end, once the process at this end has been notified of it. Otherwise null. */
  peer: Identity | null;
  /** Frames sent during the current event, which flush() transmits together. */
  outbox: Uint8Array[];
  /** The delayed frames that are still waiting. */
  delayed: Uint8Array[];
  /** When the last normal frame arrives at this end. */
  lastArrivalMs: number;
  /** When the last urgent frame, which may overtake normal frames, arrives at this end. */
  lastUrgentArrivalMs: number;
  /** The bytes that this end has sent and that have not arrived yet. */
  bytesInFlight: number;
}

/** The field of the receiving end that keeps a frame in order: behind the normal frames, or behind the urgent ones. */
type ArrivalField = 'lastArrivalMs' | 'lastUrgentArrivalMs';

interface Link {
  readonly ends: readonly [LinkEnd, LinkEnd];
  /** True while the connection exists. Its ends learn of a change only later (`LinkEnd.open`). */
  up: boolean;
  /** The number of the current connection. Frames and notifications from earlier connections are ignored. */
  epoch: number;
  connecting: boolean;
}

export class Network {
  private readonly nodes: NetworkNode[] = [];
  private readonly links: Link[] = [];
  private readonly byPair = new Map<number, Link>();
  /** The machines whose process is running. */
  private readonly up = new Set<NetworkNode>();
  /** The blocked directed pairs of machines, each with the number of faults that block it. */
  private readonly blocks = new Map<number, number>();
  /** The links with a non-empty outbox, each with the sending machine. */
  private readonly pendingFlushes: [Link, NetworkNode][] = [];

  constructor(
    nodes: readonly NetworkNode[],
    public conditions: NetworkConditions,
    private readonly clock: VirtualClock,
    private readonly random: Random,
    private readonly eventLog: EventLog,
    /** If true, frames sent in the same event loop turn are transmitted together. */
    private readonly coalesce: boolean,
    /**
     * If true, frames arrive even after their connection has ended, as long as the receiving process is still running.
     */
    private readonly hasLateFrames: boolean,
  ) {
    for (const node of nodes) this.add(node);
  }

  /** Adds a machine. */
  add(node: NetworkNode): void {
    for (const other of this.nodes) {
      const link: Link = { ends: [newEnd(other), newEnd(node)], up: false, epoch: 0, connecting: false };
      this.links.push(link);
      this.byPair.set(pairKey(other.number, node.number), link);
      this.byPair.set(pairKey(node.number, other.number), link);
    }
    this.nodes.push(node);
  }

  /**
   * True if a long frame is in flight from one machine to the other, in which case urgent frames may be sent ahead of
   * it.
   */
  isBacklogged(from: NetworkNode, to: NetworkNode): boolean {
    const end = this.byPair.get(pairKey(from.number, to.number))?.ends.find(({ node }) => node === from);
    return end !== undefined && end.open && end.bytesInFlight > LONG_BYTES;
  }

  /**
   * Returns false if the frame is rejected because there is no connection or it is full. An accepted frame may be lost.
   */
  send(from: NetworkNode, to: NetworkNode, sent: Uint8Array, urgency: Urgency = 'normal'): boolean {
    const link = this.byPair.get(pairKey(from.number, to.number));
    if (link === undefined || !from.dials(to)) return false;
    const [end] = endsOf(link, from);
    if (!end.open || end.bytesInFlight > QUEUE_BYTES_MAX) return false;
    const bytes = isPooled(sent) ? sent.slice() : sent;
    end.bytesInFlight += bytes.length;
    if (urgency === 'urgent') {
      this.transmit(link, from, bytes, 'lastUrgentArrivalMs');
      return true;
    }
    const { delayed } = end;
    delayed.push(bytes);
    if (urgency === 'normal') this.releaseDelayed(link, from);
    else if (delayed.length === 1)
      this.clock.after(SEND_DELAY_MS, () => {
        // The list is replaced when it is released or dropped.
        if (end.delayed === delayed) this.releaseDelayed(link, from);
      });
    return true;
  }

  /** Transmits the waiting frames, or leaves that to flush() if frames are coalesced. */
  private releaseDelayed(link: Link, from: NetworkNode): void {
    const [end] = endsOf(link, from);
    const frames = end.delayed;
    end.delayed = [];
    if (!this.coalesce) {
      for (const frame of frames) this.transmit(link, from, frame);
      return;
    }
    if (end.outbox.length === 0) this.pendingFlushes.push([link, from]);
    end.outbox.push(...frames);
  }

  /** The replicas from which a long frame is in flight to this machine. */
  peersWithPartialFrames(node: NetworkNode): ReplicaId[] {
    const others = this.linksOf(node).map((link) => endsOf(link, node)[1]);
    return others.filter(({ bytesInFlight }) => bytesInFlight > LONG_BYTES).map((other) => other.node.id);
  }

  /** Sends what the last event wrote. Called after every event. */
  flush(): void {
    if (this.pendingFlushes.length === 0) return;
    for (const [link, from] of this.pendingFlushes.splice(0)) {
      const [end, { node }] = endsOf(link, from);
      const frames = end.outbox.splice(0);
      if (frames.length === 0) continue;
      const frame = frames.length === 1 ? (frames[0] as Uint8Array) : Buffer.concat(frames);
      if (frames.length > 1) this.eventLog.recording?.onCoalesced(node.number, frames, frame);
      this.transmit(link, from, frame);
    }
  }

  onNodeUp(node: NetworkNode): void {
    this.up.add(node);
    for (const link of this.linksOf(node)) this.connect(link);
  }

  /** Called when a process has ended. Resets its connections. */
  onNodeDown(node: NetworkNode): void {
    this.up.delete(node);
    for (const link of this.linksOf(node)) {
      const [local, other] = endsOf(link, node);
      // The dead process is not notified.
      local.open = false;
      local.peer = null;
      dropFrames(local);
      // A reset cannot cross a partition, so in that case the peer notices only by timeout.
      const isBlocked = this.isBlocked(node.number, other.node.number);
      this.breakLink(link, isBlocked ? SILENCE_MS : RESET_MS + node.siteDelayMs(other.node));
    }
  }

  /** Called when the set of peers that this machine dials has changed. */
  redial(node: NetworkNode): void {
    for (const link of this.linksOf(node)) {
      if (!link.up) {
        this.connect(link);
        continue;
      }
      const [, peerEnd] = endsOf(link, node);
      const { epoch } = link;
      this.clock.after(this.random.between(0, RESET_MS), () =>
        peerEnd.node.deliver(() => {
          if (link.epoch === epoch && peerEnd.open) this.notifyOfDialer(peerEnd, node);
        }),
      );
    }
  }

  /**
   * Partitions one direction of a link. If `isDetected` is true, the connection breaks after a timeout; otherwise it
   * just goes silent.
   */
  block(from: number, to: number, isDetected: boolean): void {
    const key = pairKey(from, to);
    this.blocks.set(key, (this.blocks.get(key) ?? 0) + 1);
    const link = this.byPair.get(key);
    if (!isDetected || link === undefined) return;
    const { epoch } = link;
    this.clock.after(SILENCE_MS, () => {
      if (link.epoch === epoch && link.up && this.isBlocked(from, to)) this.breakLink(link, 0);
    });
  }

  unblock(from: number, to: number): void {
    const key = pairKey(from, to);
    const count = (this.blocks.get(key) ?? 0) - 1;
    if (count > 0) this.blocks.set(key, count);
    else this.blocks.delete(key);
    const link = this.byPair.get(key);
    if (link !== undefined) this.connect(link);
  }

  private isBlocked(from: number, to: number): boolean {
    return this.blocks.has(pairKey(from, to));
  }

  /** Decides whether a frame is lost, delivered or delivered twice, and schedules the arrival of each copy. */
  private transmit(
    link: Link,
    sender: NetworkNode,
    bytes: Uint8Array,
    arrivalField: ArrivalField = 'lastArrivalMs',
  ): void {
    const { random, conditions } = this;
    const [senderEnd, receiverEnd] = endsOf(link, sender);
    const receiver = receiverEnd.node;
    // Add the frame to the run's digest, with both machine numbers packed into one.
    this.eventLog.markBytes(EVENT_KIND.send, sender.number * 16 + receiver.number, bytes);
    const { identity } = sender;
    const isLost =
      !link.up ||
      identity === null ||
      this.isBlocked(sender.number, receiver.number) ||
      random.chance(conditions.loss);
    if (isLost) {
      senderEnd.bytesInFlight -= bytes.length;
      this.eventLog.trace(sender.id, () => `a frame to replica ${receiver.id} is lost`);
      return;
    }
    const copies = random.chance(conditions.duplication) ? 2 : 1;
    const { epoch } = link;
    const { processNumber } = receiver;
    // A frame is dropped when its connection ends. With `hasLateFrames`, it still reaches the same receiving process.
    const isDropped = (): boolean =>
      link.epoch !== epoch && !(this.hasLateFrames && receiver.processNumber === processNumber);
    for (let copy = 0; copy < copies; copy++) {
      const isOriginal = copy === 0;
      this.clock.at(this.drawArrivalMs(sender, receiverEnd, arrivalField, isOriginal), () => {
        if (isDropped()) return;
        if (isOriginal && link.epoch === epoch) senderEnd.bytesInFlight -= bytes.length;
        if (this.isBlocked(sender.number, receiver.number)) return;
        receiver.deliver(() => {
          if (isDropped()) return;
          this.eventLog.markBytes(EVENT_KIND.deliver, receiver.number * 16 + sender.number, bytes);
          receiver.onFrame(identity as Identity, bytes);
        });
      });
    }
  }

  /** Picks the time at which a frame arrives. Later frames queue behind an original, but not behind a duplicate. */
  private drawArrivalMs(
    sender: NetworkNode,
    receiverEnd: LinkEnd,
    arrivalField: ArrivalField,
    isOriginal: boolean,
  ): number {
    const { random, conditions } = this;
    const previousArrivalMs = receiverEnd[arrivalField];
    const delayMs = conditions.delayMs + sender.siteDelayMs(receiverEnd.node);
    let atMs = this.clock.nowMs + delayMs + random.exponential(conditions.jitterMs);
    // A reordered frame gets an extra delay. Any other frame arrives no earlier than the frame before it.
    if (random.chance(conditions.reordering)) atMs += random.between(0, 10 * (conditions.jitterMs + 1));
    else atMs = Math.max(atMs, previousArrivalMs);
    if (isOriginal) receiverEnd[arrivalField] = Math.max(previousArrivalMs, atMs);
    if (this.hasLateFrames && random.chance(LATE_FRAME_PROBABILITY)) atMs += random.between(0, LATE_MS);
    return atMs;
  }

  /** Establishes the link's connection after a short delay, if both machines are then up, reachable and willing. */
  private connect(link: Link): void {
    if (link.up || link.connecting) return;
    link.connecting = true;
    const [{ node: a }, { node: b }] = link.ends;
    this.clock.after(this.random.between(1, CONNECT_MS) + HANDSHAKE_TRIPS * a.siteDelayMs(b), () => {
      link.connecting = false;
      if (link.up || !this.up.has(a) || !this.up.has(b)) return;
      if (this.isBlocked(a.number, b.number) || this.isBlocked(b.number, a.number)) return;
      if (!a.accepts(b) || !b.accepts(a)) return;
      if (!a.dials(b) && !b.dials(a)) return;
      link.up = true;
      link.epoch += 1;
      this.openEnd(link, a);
      this.openEnd(link, b);
    });
  }

  private openEnd(link: Link, node: NetworkNode): void {
    const [end, { node: other }] = endsOf(link, node);
    const { epoch } = link;
    end.node.deliver(() => {
      if (link.epoch !== epoch || other.identity === null) return;
      this.closeEnd(end);
      end.open = true;
      end.bytesInFlight = 0;
      this.notifyOfDialer(end, other);
    });
  }

  /** Notifies a process when the other side starts or stops dialing it. */
  private notifyOfDialer(end: LinkEnd, other: NetworkNode): void {
    const { peer, node } = end;
    const isDialing = other.dials(node);
    if (isDialing && peer === null && other.identity !== null) {
      end.peer = other.identity;
      node.onConnected(other.identity, other.address);
    } else if (!isDialing && peer !== null) {
      end.peer = null;
      node.onDisconnected(peer);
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
        end.node.deliver(() => {
          if (link.epoch === epoch) this.closeEnd(end);
        });
      });
    }
    this.clock.after(afterMs + CONNECT_MS, () => this.connect(link));
  }

  private closeEnd(end: LinkEnd): void {
    const { peer } = end;
    end.open = false;
    end.peer = null;
    dropFrames(end);
    if (peer !== null) end.node.onDisconnected(peer);
  }

  private linksOf(node: NetworkNode): Link[] {
    return this.links.filter(({ ends }) => ends[0].node === node || ends[1].node === node);
  }
}

/** Returns this machine's end of the link, then the other end. */
function endsOf({ ends: [a, b] }: Link, node: NetworkNode): [LinkEnd, LinkEnd] {
  return a.node === node ? [a, b] : [b, a];
}

function newEnd(node: NetworkNode): LinkEnd {
  return {
    node,
    open: false,
    peer: null,
    outbox: [],
    delayed: [],
    lastArrivalMs: 0,
    lastUrgentArrivalMs: 0,
    bytesInFlight: 0,
  };
}

/** Forgets the frames that this end has queued or in flight, when its connection ends. */
function dropFrames(end: LinkEnd): void {
  end.outbox = [];
  end.delayed = [];
  end.bytesInFlight = 0;
}

/** Packs a directed pair of machine numbers into one map key. */
function pairKey(from: number, to: number): number {
  return from * 256 + to;
}
