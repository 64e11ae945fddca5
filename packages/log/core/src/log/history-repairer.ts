/**
 * Repairs damaged slots of the log with copies from peers (WAL.md, "Repair"), and sends such copies. Every read of chosen
 * slots goes through here, and waits for one *round* if it meets damage: a scan of one page, and a request to each
 * connected peer in turn. What a round leaves is tried again every second.
 *
 * Rule: slots are lost only if every member has said for five seconds on end that it has no copy. (L12)
 * Why: a member that is down may have the only one, and a read error may pass. Lost slots are then truncated, which
 *   waits until Paxos allows it (S9).
 */
import { type SlotEntry, type ReplicaId, RetransmitTimer, type Slot } from '@kvd/paxos';
import { PAGE_BYTES_MAX, PAGE_ENTRIES_MAX } from '@kvd/protocol/base';
import type { DamagedSlot, Done, LogHistory } from '../ports.js';
import type { ReplicaContext } from '../replica-context.js';
import { checksumOfValue } from '../wire/log-codec.js';
import type { MessageOf } from '../wire/peer-messages.js';

const RETRY_MS = 1_000;
const PEER_TIMEOUT_MS = 10_000;
const REFUSED_UNTIL_LOST_MS = 5_000;
/** Further damage waits for the next read or scrub. */
const UNREPAIRED_PAGES_MAX = 1024;

/** A read has met damage that cannot be repaired now. */
export class UnrepairedError extends Error {
  /** `wasRefused`: a peer has been asked, and has no copy. */
  constructor(
    reason: string,
    readonly wasRefused: boolean,
  ) {
    super(`${reason}, and no connected replica has a copy`);
  }
}

/** The damage in one page that no round has repaired yet. */
interface Unrepaired {
  readonly fromSlot: Slot;
  readonly throughSlot: Slot;
  readonly error: UnrepairedError;
  /** The tick since which every member has answered in every round. */
  readonly refusedSince: number | null;
  readonly isLost: boolean;
}

interface Round {
  /** In ascending order. */
  missing: readonly DamagedSlot[];
  readonly repaired: Slot[];
  readonly unasked: ReplicaId[];
  readonly answered: ReplicaId[];
  request: {
    readonly to: ReplicaId;
    readonly fromSlot: Slot;
    readonly timer: RetransmitTimer;
    ticks: number;
  } | null;
  readonly done: () => void;
}

export interface HistoryRepairerDependencies
  extends Pick<
    ReplicaContext,
    | 'identity'
    | 'options'
    | 'ports'
    | 'node'
    | 'logDriver'
    | 'neighbors'
    | 'traffic'
    | 'tracer'
    | 'toTicks'
    | 'isStopped'
  > {
  /** True while this replica's log may not be that of the others (S12). */
  readonly isDisputed: () => boolean;
  readonly onProgress: () => void;
}

export class HistoryRepairer {
  private unrepaired: Unrepaired[] = [];
  /** The first slots of the pages that wait for a round. */
  private readonly queue: { readonly fromSlot: Slot; readonly done: (hasStored: boolean) => void }[] = [];
  private isBusy = false;
  private round: Round | null = null;
  private ticks = 0;
  private idleTicks = 0;
  private reportedThrough: Slot = 0;
  private hasReportedUnrepaired = false;
  /** The peers for which a page is being read. */
  private readonly serving = new Set<ReplicaId>();

  constructor(private readonly deps: HistoryRepairerDependencies) {}

  /** The last slot of each page of which no member has a copy. */
  get lostSlots(): readonly Slot[] {
    return this.unrepaired.flatMap(({ isLost, throughSlot }) => (isLost ? throughSlot : []));
  }

  /** True if a read of this slot would fail with an UnrepairedError. */
  awaitsRepair(slot: Slot): boolean {
    return this.unrepairedAt(slot) !== undefined;
  }

  /** See LogStore.read(). */
  read(fromSlot: Slot, throughSlot: Slot, bytesMax: number, done: Done<SlotEntry[]>): void {
    const { ports, logDriver } = this.deps;
    const read = (onError: (error: Error) => void): void =>
      ports.log.read(fromSlot, throughSlot, bytesMax, (error, entries) =>
        error === null ? done(null, entries) : onError(error),
      );
    const fail = (error: Error): void => done(this.unrepairedAt(fromSlot)?.error ?? error, []);
    const repair = (error: Error): void => {
      if (ports.log.history === undefined || logDriver.hasFailed || this.awaitsRepair(fromSlot)) fail(error);
      // A failing disk may damage the copy too.
      else this.repair(fromSlot, (hasStored) => read(hasStored ? repair : fail));
    };
    read(repair);
  }

  /** Repairs what is damaged in the page that begins with this slot, as far as that is possible now. */
  repair(fromSlot: Slot, done: (hasStored: boolean) => void = () => undefined): void {
    this.queue.push({ fromSlot, done });
    this.beginNext();
  }

  tick(): void {
    const { logDriver, neighbors, toTicks } = this.deps;
    this.ticks += 1;
    if (this.unrepaired.length > 0)
      this.unrepaired = this.unrepaired
        .filter(({ throughSlot }) => throughSlot > logDriver.truncatedThrough)
        // What a failed disk has answered proves nothing.
        .map((each) => (logDriver.hasFailed ? { ...each, refusedSince: null, isLost: false } : each));
    this.reportUnrepaired();
    const { round } = this;
    if (round?.request) {
      const { request } = round;
      request.ticks += 1;
      if (request.ticks > toTicks(PEER_TIMEOUT_MS) || !neighbors.has(request.to)) this.askNextPeer(round);
      else if (request.timer.tick()) this.send(round);
    }
    this.idleTicks = this.isBusy || this.unrepaired.length === 0 ? 0 : this.idleTicks + 1;
    if (this.idleTicks < toTicks(RETRY_MS)) return;
    this.idleTicks = 0;
    for (const { fromSlot } of this.unrepaired) this.repair(fromSlot);
  }

  /** Ends the reads that wait for a peer or for their turn. The replica has stopped. */
  close(): void {
    if (this.round?.request) this.round.done();
  }

  /** Called when the truncation through this slot has been decided. */
  onTruncating(through: Slot): void {
    const slot = Math.max(...this.lostSlots.filter((each) => each <= through));
    if (slot <= this.reportedThrough) return;
    this.reportedThrough = slot;
    this.deps.tracer.event('error', 'log-history-lost', { slot });
    this.deps.ports.listeners?.onHistoryLost?.(
      `slot ${slot} of the log was damaged, and no member had a copy; the log now begins after it, and the state is intact`,
    );
  }

  onRequest(from: ReplicaId, { fromSlot, throughSlot }: MessageOf<'repair-request'>): void {
    const { logDriver, traffic, ports, isDisputed } = this.deps;
    const { history } = ports.log;
    if (history === undefined || logDriver.hasFailed || this.serving.has(from) || isDisputed()) return;
    const reply = (through: Slot, entries: readonly SlotEntry[]): void => {
      const copies = entries.map((entry) => ({ entry, checksum: checksumOfValue(entry.value) }));
      traffic.send(from, { type: 'repair-reply', fromSlot, throughSlot: through, copies });
    };
    if (fromSlot <= logDriver.truncatedThrough) return reply(logDriver.truncatedThrough, []);
    if (fromSlot > logDriver.chosenThrough) return reply(throughSlot, []);
    this.serving.add(from);
    history.scan(fromSlot, this.endOfPage(fromSlot, throughSlot), PAGE_BYTES_MAX, (error, page) => {
      this.serving.delete(from);
      if (error !== null || page.throughSlot < fromSlot || this.deps.isStopped()) return;
      reply(page.throughSlot, page.entries);
      const [damaged] = page.damaged;
      if (damaged !== undefined) this.onDamageFound(damaged.slot);
    });
  }

  onReply(from: ReplicaId, { fromSlot, throughSlot, copies }: MessageOf<'repair-reply'>): void {
    const { round } = this;
    if (round?.request?.to !== from || round.request.fromSlot !== fromSlot) return;
    const expected = new Map(round.missing.map(({ slot, checksum }) => [slot, checksum]));
    const wanted = copies.filter(({ entry }) => expected.has(entry.slot));
    // A copy that was damaged on its way says nothing about the peer's own, so the request is repeated.
    if (wanted.some(({ entry, checksum }) => checksumOfValue(entry.value) !== checksum)) return;
    const entries = wanted.flatMap(({ entry, checksum }) =>
      (expected.get(entry.slot) || checksum) === checksum ? entry : [],
    );
    round.request = null;
    const proceed = (): void => {
      if (this.deps.isStopped()) return round.done();
      const next = round.missing.find(({ slot }) => slot > Math.max(throughSlot, fromSlot));
      if (next !== undefined) return this.ask(round, from, next.slot);
      round.answered.push(from);
      this.askNextPeer(round);
    };
    if (entries.length === 0) return proceed();
    this.history.repair(entries, (error) => {
      if (error !== null) {
        this.deps.tracer.event('warn', 'log-repair-failed', { reason: error.message });
        return round.done();
      }
      const slots = new Set(entries.map(({ slot }) => slot));
      round.repaired.push(...slots);
      round.missing = round.missing.filter(({ slot }) => !slots.has(slot));
      proceed();
    });
  }

  private reportUnrepaired(): void {
    const [first] = this.unrepaired;
    if (this.hasReportedUnrepaired === (first !== undefined)) return;
    this.hasReportedUnrepaired = first !== undefined;
    this.deps.ports.listeners?.onUnrepairedDamage?.(
      first === undefined
        ? null
        : `${first.error.message}; keep this replica running until it has repaired that or given it up, and start any member that is down`,
    );
  }

  private get history(): LogHistory {
    return this.deps.ports.log.history as LogHistory;
  }

  private onDamageFound(slot: Slot): void {
    if (!this.awaitsRepair(slot) && !this.queue.some(({ fromSlot }) => fromSlot === slot)) this.repair(slot);
  }

  private unrepairedAt(slot: Slot): Unrepaired | undefined {
    if (slot <= this.deps.logDriver.truncatedThrough) return undefined;
    return this.unrepaired.find(({ fromSlot, throughSlot }) => fromSlot <= slot && slot <= throughSlot);
  }

  private endOfPage(fromSlot: Slot, throughSlot = Number.POSITIVE_INFINITY): Slot {
    return Math.min(throughSlot, this.deps.logDriver.chosenThrough, fromSlot + PAGE_ENTRIES_MAX - 1);
  }

  private beginNext(): void {
    const next = this.isBusy ? undefined : this.queue.shift();
    if (next === undefined) return;
    const { logDriver, neighbors, tracer, isStopped } = this.deps;
    const fromSlot = Math.max(next.fromSlot, logDriver.truncatedThrough + 1);
    const end = (hasStored = false): void => {
      this.isBusy = false;
      this.round = null;
      next.done(hasStored);
      this.beginNext();
      if (!isStopped()) this.deps.onProgress();
    };
    if (isStopped()) return end();
    this.isBusy = true;
    this.history.scan(fromSlot, this.endOfPage(fromSlot), PAGE_BYTES_MAX, (error, page) => {
      if (error !== null || isStopped()) return end();
      const [first] = page.damaged;
      if (first !== undefined && !this.awaitsRepair(first.slot))
        tracer.event('warn', 'log-damaged', {
          slot: first.slot,
          slots: page.damaged.length,
          reason: first.reason,
        });
      const round: Round = {
        missing: page.damaged,
        repaired: [],
        unasked: neighbors.ids,
        answered: [],
        request: null,
        done: () => {
          this.conclude(round, fromSlot, page.throughSlot, first?.reason ?? '');
          // The damage may well continue, as when a segment is missing.
          if (page.damaged.at(-1)?.slot === page.throughSlot) this.onDamageFound(page.throughSlot + 1);
          end(round.repaired.length > 0);
        },
      };
      this.round = round;
      this.askNextPeer(round);
    });
  }

  private askNextPeer(round: Round): void {
    const [first] = round.missing;
    const peer = round.unasked.shift();
    round.request = null;
    if (first === undefined || peer === undefined) round.done();
    else this.ask(round, peer, first.slot);
  }

  private ask(round: Round, to: ReplicaId, fromSlot: Slot): void {
    const { toTicks, options } = this.deps;
    round.request = {
      to,
      fromSlot,
      timer: new RetransmitTimer(toTicks(options.electionTimeoutMs)),
      ticks: 0,
    };
    this.send(round);
  }

  private send({ request, missing }: Round): void {
    const throughSlot = missing.at(-1)?.slot;
    if (request !== null && throughSlot !== undefined)
      this.deps.traffic.send(request.to, { type: 'repair-request', fromSlot: request.fromSlot, throughSlot });
  }

  /** Records what a round has achieved for these slots. */
  private conclude(
    { missing, repaired, answered }: Round,
    fromSlot: Slot,
    throughSlot: Slot,
    reason: string,
  ): void {
    const { identity, node, ports, tracer, toTicks } = this.deps;
    if (repaired.length > 0) {
      tracer.event('info', 'log-repaired', { slot: Math.min(...repaired), slots: repaired.length });
      ports.listeners?.onRepair?.('history', `${reason}; it was copied from a peer`);
    }
    const isScanned = (each: Unrepaired): boolean =>
      each.fromSlot <= throughSlot && fromSlot <= each.throughSlot;
    const [first] = missing;
    const last = missing.at(-1);
    const earlier = last && this.unrepairedAt(last.slot);
    // A page may now be shorter than it was.
    for (const each of this.unrepaired.filter(isScanned))
      if (each.throughSlot > throughSlot)
        this.queue.push({ fromSlot: throughSlot + 1, done: () => undefined });
    this.unrepaired = this.unrepaired.filter((each) => !isScanned(each));
    if (first === undefined || last === undefined || this.unrepaired.length >= UNREPAIRED_PAGES_MAX) return;
    const members = node.history.latest?.configuration.members ?? [];
    const isRefused = members.every(
      ({ replicaId }) => replicaId === identity.replicaId || answered.includes(replicaId),
    );
    const refusedSince = isRefused ? (earlier?.refusedSince ?? this.ticks) : null;
    this.unrepaired.push({
      fromSlot: first.slot,
      throughSlot: last.slot,
      error: new UnrepairedError(first.reason, answered.length > 0),
      refusedSince,
      isLost: refusedSince !== null && this.ticks - refusedSince >= toTicks(REFUSED_UNTIL_LOST_MS),
    });
  }
}
