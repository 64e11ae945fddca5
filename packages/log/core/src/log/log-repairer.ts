/**
 * Repairs damaged slots of the log with copies from peers (WAL.md, "Repair"), and sends such copies. Every read of chosen
 * slots goes through here, and waits for one *round* if it meets damage: a scan of one page or one sealed segment, a request
 * to each connected peer in turn, and one write of their copies. What a round leaves is tried again every second.
 *
 * Rule: slots are lost only if every member has said for five seconds on end that it has no copy. (L12)
 * Why: a member that is down may have the only one, and a read error may pass.
 *
 * Rule: lost slots are a hole, which is reported. Nothing is deleted for it, and the peers are still asked now and then. (L16)
 */
import { type SlotEntry, type ReplicaId, RetransmitTimer, type Slot } from '@kvd/paxos';
import { PAGE_BYTES_MAX, PAGE_ENTRIES_MAX } from '@kvd/protocol';
import type { DamagedSlot, Done, LogMaintenance, ScannedPage } from '../ports.js';
import type { ReplicaContext } from '../replica-context.js';
import { checksumOfValue } from '../wire/log-codec.js';
import type { MessageOf } from '../wire/peer-messages.js';

const RETRY_MS = 1_000;
const LOST_RETRY_MS = 10_000;
const PEER_TIMEOUT_MS = 10_000;
const REFUSED_UNTIL_LOST_MS = 5_000;
/** Further damage waits for the next read or scrub. */
const UNREPAIRED_RUNS_MAX = 1024;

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

/** Consecutive damaged slots that no round has repaired yet. */
interface Unrepaired {
  readonly fromSlot: Slot;
  readonly throughSlot: Slot;
  readonly reason: string;
  readonly wasRefused: boolean;
  /** The tick since which every member has answered in every round. */
  readonly refusedSince: number | null;
  readonly isLost: boolean;
}

interface Round {
  /** In ascending order. */
  missing: readonly DamagedSlot[];
  readonly copies: SlotEntry[];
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

export interface LogRepairerDependencies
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
  /** True while a start would need this slot. */
  readonly isNeeded: (slot: Slot) => boolean;
  readonly onLost: (slot: Slot, throughSlot: Slot, reason: string) => void;
  readonly onProgress: () => void;
}

export class LogRepairer {
  /** In ascending order. */
  private unrepaired: Unrepaired[] = [];
  /** The slots that wait for a round. */
  private readonly queue: {
    readonly fromSlot: Slot;
    readonly throughSlot: Slot;
    readonly done: (hasStored: boolean) => void;
  }[] = [];
  private isBusy = false;
  private round: Round | null = null;
  private ticks = 0;
  private idleTicks = 0;
  private lostRetryTick = 0;
  private hasReportedUnrepaired = false;
  /** The peers for which a page is being read. */
  private readonly serving = new Set<ReplicaId>();

  constructor(private readonly deps: LogRepairerDependencies) {}

  /** The last slot of which no member has a copy, or 0. */
  get lostThrough(): Slot {
    return this.unrepaired.findLast(({ isLost }) => isLost)?.throughSlot ?? 0;
  }

  /** See LogSlots. */
  get damagedThrough(): Slot {
    return this.unrepaired.at(-1)?.throughSlot ?? 0;
  }

  /** See LogSlots. */
  awaitsRepair(slot: Slot): boolean {
    return this.unrepairedAt(slot)?.isLost === false;
  }

  /** See LogSlots. */
  holeThrough(slot: Slot): Slot | null {
    const damage = this.unrepairedAt(slot);
    if (damage?.isLost === true) return damage.throughSlot;
    const { gaps } = this.deps.logDriver;
    return gaps.find(({ firstSlot, lastSlot }) => firstSlot <= slot && slot <= lastSlot)?.lastSlot ?? null;
  }

  /** True if a round has left this slot damaged. */
  isKnownDamaged(slot: Slot): boolean {
    return this.unrepairedAt(slot) !== undefined;
  }

  /** See LogStore.read(). */
  read(fromSlot: Slot, throughSlot: Slot, bytesMax: number, done: Done<SlotEntry[]>): void {
    const { ports, logDriver } = this.deps;
    const read = (onError: (error: Error) => void): void =>
      ports.log.read(fromSlot, throughSlot, bytesMax, (error, entries) =>
        error === null ? done(null, entries) : onError(error),
      );
    const fail = (error: Error): void => {
      const damage = this.unrepairedAt(fromSlot);
      done(damage === undefined ? error : errorOf(damage), []);
    };
    const repair = (error: Error): void => {
      if (ports.log.maintenance === undefined || logDriver.hasFailed || this.isKnownDamaged(fromSlot))
        fail(error);
      // A failing disk may damage the copy too.
      else this.repair(fromSlot, (hasStored) => read(hasStored ? repair : fail));
    };
    read(repair);
  }

  /** Repairs what is damaged in the page or segment from this slot on, as far as that is possible now. */
  repair(
    fromSlot: Slot,
    done: (hasStored: boolean) => void = () => undefined,
    throughSlot = Number.POSITIVE_INFINITY,
  ): void {
    this.queue.push({ fromSlot, throughSlot, done });
    this.beginNext();
  }

  tick(): void {
    const { logDriver, neighbors, toTicks } = this.deps;
    this.ticks += 1;
    if (this.unrepaired.length > 0)
      this.unrepaired = this.unrepaired
        .filter(({ throughSlot }) => throughSlot > logDriver.deletedThrough)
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
    const retriesLost = this.ticks >= this.lostRetryTick;
    if (retriesLost) this.lostRetryTick = this.ticks + toTicks(LOST_RETRY_MS);
    for (const { fromSlot, throughSlot, isLost } of this.unrepaired)
      if (retriesLost || !isLost) this.repair(fromSlot, undefined, throughSlot);
  }

  /** Ends the reads that wait for a peer or for their turn. The replica has stopped. */
  close(): void {
    const { round } = this;
    if (!round?.request) return;
    round.request = null;
    round.done();
  }

  onRequest(from: ReplicaId, { fromSlot, throughSlot }: MessageOf<'repair-request'>): void {
    const { logDriver, traffic, ports, isDisputed } = this.deps;
    const { maintenance } = ports.log;
    if (maintenance === undefined || logDriver.hasFailed || this.serving.has(from) || isDisputed()) return;
    const reply = (through: Slot, entries: readonly SlotEntry[]): void => {
      const copies = entries.map((entry) => ({ entry, checksum: checksumOfValue(entry.value) }));
      traffic.send(from, { type: 'repair-reply', fromSlot, throughSlot: through, copies });
    };
    if (fromSlot <= logDriver.deletedThrough) return reply(logDriver.deletedThrough, []);
    if (fromSlot > logDriver.chosenThrough) return reply(throughSlot, []);
    this.serving.add(from);
    maintenance.scan(fromSlot, this.endOfPage(fromSlot, throughSlot), PAGE_BYTES_MAX, (error, page) => {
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
    const slots = new Set(entries.map(({ slot }) => slot));
    round.copies.push(...entries);
    round.missing = round.missing.filter(({ slot }) => !slots.has(slot));
    const next = round.missing.find(({ slot }) => slot > Math.max(throughSlot, fromSlot));
    if (next !== undefined) return this.ask(round, from, next.slot);
    round.answered.push(from);
    this.askNextPeer(round);
  }

  private reportUnrepaired(): void {
    const first = this.unrepaired.find(
      ({ isLost, throughSlot }) => !isLost || this.deps.isNeeded(throughSlot),
    );
    if (this.hasReportedUnrepaired === (first !== undefined)) return;
    this.hasReportedUnrepaired = first !== undefined;
    this.deps.ports.listeners?.onUnrepairedDamage?.(
      first === undefined
        ? null
        : `${errorOf(first).message}; keep this replica running until it has repaired that or given it up, and start any member that is down`,
    );
  }

  private get maintenance(): LogMaintenance {
    return this.deps.ports.log.maintenance as LogMaintenance;
  }

  private onDamageFound(slot: Slot): void {
    if (!this.isKnownDamaged(slot) && !this.queue.some(({ fromSlot }) => fromSlot === slot))
      this.repair(slot);
  }

  private unrepairedAt(slot: Slot): Unrepaired | undefined {
    if (slot <= this.deps.logDriver.deletedThrough) return undefined;
    return this.unrepaired.find(({ fromSlot, throughSlot }) => fromSlot <= slot && slot <= throughSlot);
  }

  private endOfPage(fromSlot: Slot, throughSlot = Number.POSITIVE_INFINITY): Slot {
    return Math.min(throughSlot, this.deps.logDriver.chosenThrough, fromSlot + PAGE_ENTRIES_MAX - 1);
  }

  private beginNext(): void {
    const next = this.isBusy ? undefined : this.queue.shift();
    if (next === undefined) return;
    const { logDriver, neighbors, tracer, isStopped } = this.deps;
    const fromSlot = Math.max(next.fromSlot, logDriver.deletedThrough + 1);
    const end = (hasStored = false): void => {
      this.isBusy = false;
      this.round = null;
      next.done(hasStored);
      this.beginNext();
      if (!isStopped()) this.deps.onProgress();
    };
    if (isStopped()) return end();
    this.isBusy = true;
    this.findDamage(fromSlot, next.throughSlot, [], (error, { throughSlot, damaged }) => {
      if (error !== null || isStopped()) return end();
      const [first] = damaged;
      if (first !== undefined && !this.isKnownDamaged(first.slot))
        tracer.event('warn', 'log-damaged', {
          slot: first.slot,
          slots: damaged.length,
          reason: first.reason,
        });
      const finish = (hasStored: boolean): void => {
        // Copies that could not be stored are no evidence of a loss.
        if (hasStored || round.copies.length === 0)
          this.conclude(fromSlot, throughSlot, round.missing, round.answered);
        else this.conclude(fromSlot, throughSlot, damaged, null);
        // The damage may well continue, as when a segment is missing.
        if (damaged.at(-1)?.slot === throughSlot && throughSlot < next.throughSlot)
          this.onDamageFound(throughSlot + 1);
        end(hasStored);
      };
      const round: Round = {
        missing: damaged,
        copies: [],
        unasked: [...neighbors.ids],
        answered: [],
        request: null,
        done: () => {
          if (isStopped()) return end();
          if (round.copies.length === 0) return finish(false);
          this.store(round.copies, `${first?.reason}; it was copied from a peer`, (hasStored) =>
            isStopped() ? end() : finish(hasStored),
          );
        },
      };
      this.round = round;
      this.askNextPeer(round);
    });
  }

  /** Scans one page. A repair writes a sealed segment anew, so after damage in one, the rest of it is scanned too. */
  private findDamage(
    fromSlot: Slot,
    limit: Slot,
    earlier: readonly DamagedSlot[],
    done: Done<Pick<ScannedPage, 'throughSlot' | 'damaged'>>,
  ): void {
    this.maintenance.scan(fromSlot, this.endOfPage(fromSlot, limit), PAGE_BYTES_MAX, (error, page) => {
      if (error !== null) return done(error, { throughSlot: fromSlot - 1, damaged: [] });
      const { throughSlot, segmentThrough = throughSlot } = page;
      const damaged = [...earlier, ...page.damaged];
      const isComplete = damaged.length === 0 || throughSlot >= Math.min(limit, segmentThrough);
      if (isComplete || this.deps.isStopped()) done(null, { throughSlot, damaged });
      else this.findDamage(throughSlot + 1, limit, damaged, done);
    });
  }

  /** Replaces damaged slots by these verified copies, and reports that. */
  store(copies: readonly SlotEntry[], reason: string, done: (hasStored: boolean) => void): void {
    const { tracer, ports } = this.deps;
    const sorted = copies.toSorted((a, b) => a.slot - b.slot);
    this.maintenance.repair(sorted, (error) => {
      if (error !== null) tracer.event('warn', 'log-repair-failed', { reason: error.message });
      else if (!this.deps.isStopped()) {
        tracer.event('info', 'log-repaired', { slot: sorted[0]?.slot, slots: sorted.length });
        ports.listeners?.onRepair?.('history', reason);
      }
      done(error === null);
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

  /** Records which of these slots a round has left damaged. `answered` are the peers that have no copy of them. */
  private conclude(
    fromSlot: Slot,
    throughSlot: Slot,
    missing: readonly DamagedSlot[],
    answered: readonly ReplicaId[] | null,
  ): void {
    const { identity, node, toTicks, onLost } = this.deps;
    if (throughSlot < fromSlot) return;
    const members = node.configurations.latest?.configuration.members ?? [];
    const isRefused =
      answered !== null &&
      members.every(({ replicaId }) => replicaId === identity.replicaId || answered.includes(replicaId));
    const newlyLost: Pick<Unrepaired, 'fromSlot' | 'throughSlot' | 'reason'>[] = [];
    const runs = runsOf(missing).map((run): Unrepaired => {
      const earlier = this.unrepaired.find(
        (each) => each.fromSlot <= run.fromSlot && run.throughSlot <= each.throughSlot,
      );
      const refusedSince = isRefused ? (earlier?.refusedSince ?? this.ticks) : null;
      const wasLost = earlier?.isLost === true;
      const isLost =
        wasLost || (refusedSince !== null && this.ticks - refusedSince >= toTicks(REFUSED_UNTIL_LOST_MS));
      if (isLost && !wasLost) newlyLost.push(run);
      return { ...run, wasRefused: (answered?.length ?? 0) > 0, refusedSince, isLost };
    });
    const before = this.unrepaired
      .filter((each) => each.fromSlot < fromSlot)
      .map((each) => ({ ...each, throughSlot: Math.min(each.throughSlot, fromSlot - 1) }));
    const after = this.unrepaired
      .filter((each) => each.throughSlot > throughSlot)
      .map((each) => ({ ...each, fromSlot: Math.max(each.fromSlot, throughSlot + 1) }));
    const room = Math.max(0, UNREPAIRED_RUNS_MAX - before.length - after.length);
    this.unrepaired = [...before, ...runs.slice(0, room), ...after];
    for (const run of newlyLost) onLost(run.fromSlot, run.throughSlot, run.reason);
  }
}

const errorOf = ({ reason, wasRefused }: Unrepaired): UnrepairedError =>
  new UnrepairedError(reason, wasRefused);

function runsOf(damaged: readonly DamagedSlot[]): Pick<Unrepaired, 'fromSlot' | 'throughSlot' | 'reason'>[] {
  const runs: { fromSlot: Slot; throughSlot: Slot; reason: string }[] = [];
  for (const { slot, reason } of damaged) {
    const last = runs.at(-1);
    if (last?.throughSlot === slot - 1) last.throughSlot = slot;
    else runs.push({ fromSlot: slot, throughSlot: slot, reason });
  }
  return runs;
}
