/**
 * Fills in the command index (command-index.ts) for slots that the log has, but that are unindexed: those that a peer's
 * snapshot has covered before this replica could apply them, and those of a damaged file. It first keeps the intact pages of
 * that file, and then asks the members for the rest. If none has the records, it numbers the commands anew if its log has all
 * slots from the first. It also answers such requests.
 *
 * Rule: the commands of unindexed slots are a hole only once every member has said that it has no record of them. (L17)
 */
import { type LogHandle, UnrepairedError } from '@kvd/log-core';
import type { ReplicaId, Slot } from '@kvd/paxos';
import { messageOf } from '@kvd/protocol';
import { contiguousThrough, nextSlot } from '@kvd/storage';
import { createNumberer } from '../state/offline-applier.js';
import { INDEX_PAGES_MAX, type Message } from '../wire.js';
import { type IndexPart, PageList, type SlotRange } from '../command-index/command-index.js';
import type { MachineState } from '../state/machine-state.js';
import { Metadata } from '../metadata/metadata.js';
import { rejectionBytesOf } from '../outcomes/outcome-runs.js';
import { readSlots } from '../requests.js';
import { PeerInquiry } from './peer-inquiry.js';

const RETRY_MS = 1_000;
/** A search that takes this long counts as unrepaired damage. */
const REPORT_MS = 3_000;
/** A reply that would have more rejections has only one page. */
const REPLY_REJECTION_BYTES_MAX = 1024 * 1024;
const SALVAGED = 'the intact pages of its file were kept';

interface Search extends SlotRange {
  readonly inquiry: PeerInquiry;
  /** A peer's records may replace a damaged file, so its intact pages are stored first. */
  isSalvaged: boolean;
  ageTicks: number;
}

export class IndexRepairer {
  /** By `previousSlot`. */
  private searches = new Map<Slot, Search>();
  /** The ranges that nothing can index. */
  private readonly lost: SlotRange[] = [];
  private isWorking = false;
  private isReported = false;
  /** The peers for which records are being read. */
  private readonly serving = new Set<ReplicaId>();

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<MachineState, 'appliedThrough' | 'commands' | 'options' | 'ports' | 'queue'>,
    /** Gets a message while a member that is down may have the only records, and then null. */
    private readonly onUnrepaired: (message: string | null) => void,
  ) {}

  /** True while the commands of a slot before this one may yet be indexed. */
  isPendingBefore(slot: Slot): boolean {
    return this.pending.some(({ previousSlot }) => previousSlot < slot);
  }

  /** No connected member may still send the record of a slot through this one. */
  get settledThrough(): Slot {
    const mayAnswer = (range: SlotRange): boolean => this.searchOf(range).inquiry.mayBeAnswered;
    return this.pending.find(mayAnswer)?.previousSlot ?? Number.POSITIVE_INFINITY;
  }

  tick(): void {
    const { log } = this;
    if (this.isWorking) return;
    this.searches = new Map(this.pending.map((range) => [range.previousSlot, this.searchOf(range)]));
    const searches = [...this.searches.values()];
    for (const search of searches) search.ageTicks += 1;
    this.report(
      searches.find(({ inquiry, ageTicks }) => ageTicks > log.toTicks(REPORT_MS) && !inquiry.mayBeAnswered),
    );
    if (log.trust.isDisputed) return;
    if (searches.some(({ isSalvaged }) => !isSalvaged)) return this.work(this.salvage(searches));
    for (const search of searches) {
      const { inquiry } = search;
      inquiry.tick();
      if (inquiry.isExhausted && search.ageTicks % log.toTicks(RETRY_MS) === 0)
        return this.work(this.rebuild(search));
    }
  }

  private searchOf({ previousSlot, slot }: SlotRange): Search {
    const search = this.searches.get(previousSlot);
    if (search?.slot === slot) return search;
    const query: Message = { type: 'index-query', previousSlot, slot };
    const inquiry = new PeerInquiry(this.log, { first: previousSlot, end: slot }, () => query, RETRY_MS);
    return { previousSlot, slot, inquiry, isSalvaged: false, ageTicks: 0 };
  }

  private report(stalled: Search | undefined): void {
    const absent = stalled?.inquiry.unanswered ?? [];
    if (this.isReported === absent.length > 0) return;
    this.isReported = absent.length > 0;
    this.onUnrepaired(
      stalled === undefined || !this.isReported
        ? null
        : `the index of the commands in slots ${stalled.previousSlot + 1} to ${stalled.slot} is missing, and entries() waits for it; start replica ${absent.join(' or ')}, which may have it`,
    );
  }

  onQuery(from: ReplicaId, query: Message<'index-query'>): void {
    const { log, state } = this;
    if (!log.trust.mayShareLog || this.serving.has(from)) return;
    // A state that replays its own log will have indexed these slots soon.
    const isReplaying =
      state.appliedThrough < Math.min(query.slot, log.slots.durableChosenThrough) &&
      !log.serving.isStateBehindLog;
    this.serving.add(from);
    const { generation } = state.commands;
    void this.partFor(query)
      .then((part) => {
        const mayChange = isReplaying || generation !== state.commands.generation;
        if (state.queue.isClosed || (part === null && mayChange)) return;
        const found = part ?? { previousSlot: 0, slot: 0, pages: [] };
        log.peers.send<Message>(from, { type: 'index-reply', querySlot: query.previousSlot, ...found });
      })
      // The peer asks again.
      .catch(() => undefined)
      .finally(() => this.serving.delete(from));
  }

  onReply(from: ReplicaId, reply: Message<'index-reply'>): void {
    const search = this.searches.get(reply.querySlot);
    if (search === undefined || !search.isSalvaged || this.isWorking) return;
    if (reply.slot === 0) search.inquiry.onAnswer(from, search.inquiry.range);
    else if (reply.previousSlot >= search.previousSlot && reply.slot <= search.slot)
      this.work(this.store(reply, 'it was copied from a peer'));
  }

  private async partFor(query: SlotRange): Promise<IndexPart | null> {
    const { commands, appliedThrough } = this.state;
    const part = await commands.partOf(query, appliedThrough, INDEX_PAGES_MAX);
    const runs = (part?.pages ?? []).flatMap(({ slots }) => slots.flatMap(({ outcomes }) => outcomes));
    return rejectionBytesOf(runs) <= REPLY_REJECTION_BYTES_MAX
      ? part
      : commands.partOf(query, appliedThrough, 1);
  }

  /** The unindexed slots that the log on disk has, and that are not given up. */
  private get pending(): readonly SlotRange[] {
    const { gaps, durableChosenThrough } = this.log.slots;
    const ranges: SlotRange[] = [];
    for (const unindexed of this.state.commands.unindexed) {
      const last = Math.min(unindexed.slot, durableChosenThrough);
      for (let first = nextSlot(gaps, unindexed.previousSlot); first <= last;) {
        const slot = contiguousThrough(gaps, first, last);
        if (!this.lost.some((each) => each.previousSlot < first && slot <= each.slot))
          ranges.push({ previousSlot: first - 1, slot });
        first = nextSlot(gaps, slot);
      }
    }
    return ranges;
  }

  /** After a failure, the search goes on. */
  private work(task: Promise<void>): void {
    this.isWorking = true;
    void task
      .catch((error: unknown) => {
        if (!this.state.queue.isClosed)
          this.state.ports.trace.event('warn', 'log-repair-failed', { reason: messageOf(error) });
      })
      .finally(() => {
        this.isWorking = false;
        // A reader may wait for these records.
        this.log.loop.drainAtEndOfTurn();
      });
  }

  private async store(part: IndexPart, how: string): Promise<void> {
    if (this.state.queue.isClosed) return;
    await this.state.commands.insert(part);
    const reason = `the index of the commands in slots ${part.previousSlot + 1} to ${part.slot} was missing; ${how}`;
    this.state.ports.trace.event('warn', 'file-damaged', { reason });
  }

  /** The file may reach beyond a search, which ends at a gap of the log. */
  private async salvage(searches: readonly Search[]): Promise<void> {
    const { commands } = this.state;
    try {
      for (let at = 0; at < commands.unindexed.length && !this.state.queue.isClosed;) {
        const part = await commands.salvage(commands.unindexed[at] as SlotRange, false);
        if (part === null) at += 1;
        else await this.store(part, SALVAGED);
      }
    } finally {
      for (const search of searches) search.isSalvaged = true;
    }
  }

  /** Without intact pages, it numbers the commands from slot 1 on, as a replay would. Gives the range up if the log lacks a slot that this needs. */
  private async rebuild({ previousSlot, slot }: SlotRange): Promise<void> {
    const part = await this.state.commands.salvage({ previousSlot, slot }, true);
    if (part !== null) return this.store(part, SALVAGED);
    const { slots } = this.log;
    const records = new PageList();
    const number = createNumberer(new Metadata(), this.state.options, (applied, bytes) => {
      if (applied.slot > previousSlot) records.add(applied, bytes);
    });
    let through = 0;
    while (through < slot && !this.state.queue.isClosed) {
      const entries = await readSlots(slots, through + 1, slot).catch((error: unknown) => {
        if (error instanceof UnrepairedError && slots.holeThrough(through + 1) !== null) return [];
        throw error;
      });
      const last = entries.at(-1);
      if (last === undefined) break;
      for (const entry of entries) number(entry);
      through = last.slot;
    }
    if (through > previousSlot)
      return this.store({ previousSlot, slot: through, pages: records.pages }, 'it was rebuilt from the log');
    const { queue, ports } = this.state;
    if (queue.isClosed) return;
    const reason = `no member had the index of the commands in slots ${previousSlot + 1} to ${slot}, so entries() cannot read them. The state is intact, and all other history stays readable`;
    this.lost.push({ previousSlot, slot });
    ports.trace.event('error', 'log-history-lost', { slot: previousSlot + 1, throughSlot: slot, reason });
    ports.listeners?.onHistoryLost?.(reason);
  }
}
