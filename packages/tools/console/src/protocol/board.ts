/**
 * The model of the protocol board, the table in the web console that shows Paxos at work. It has a row for each
 * replica, and a column for each log slot and each election. A slot's cell records when the replica reached each stage:
 * accepted, durable (on disk), chosen and applied.
 *
 * The board is built from steps: protocol events such as "replica 2 accepted slot 7" (step.ts), reported by the live
 * cluster or read from a simulator trace. Steps arrive in causal order, but some may be missing. A ballot is written
 * `round.replica`: `2.3` is round 2, led by replica 3.
 */
import { type Stage, STAGES, type Step } from './step.js';
import { describeCommand, KEEP_ALIVE_LABELS } from './step-text.js';

/** The time at which a replica reached each stage of a slot, in ms. */
export type Cell = Partial<Record<Stage, number>>;

export class SlotColumn {
  readonly type = 'slot';
  ballot = '';
  /** The replica that proposed the value; 0: not seen. */
  leader = 0;
  // The kind of value: `batch` (of client commands), `configuration` or `noop`. `commands` is the batch's size.
  value = '';
  commands = 0;
  /** Summaries of its first commands, such as `put greeting`. */
  commandSummaries: string[] = [];
  revision: number | null = null;
  /** By replica id. */
  readonly cells = new Map<number, Cell>();

  /**
   * @param at when it was proposed, or first seen
   * @param sortKey the time by which columns are sorted. It never changes, so columns do not move
   */
  constructor(
    readonly slot: number,
    public at: number,
    readonly sortKey = at,
  ) {}
}

export class ElectionColumn {
  readonly type = 'election';
  /** Why the candidate campaigned. */
  why = '';
  /** `probing`: the candidate is only checking whether the others would support it (Raft: pre-vote). */
  phase: 'probing' | 'preparing' | 'won' | 'lost' = 'probing';
  wonAt: number | null = null;
  /** By replica id, the time at which that replica's promise was on disk. */
  readonly promises = new Map<number, number>();

  constructor(
    readonly ballot: string,
    readonly candidate: number,
    public at: number,
    readonly sortKey = at,
  ) {}
}

export type Column = SlotColumn | ElectionColumn;

export class BoardRow {
  /** The leader that this replica follows, or 0 if none is known. */
  leader = 0;

  /** The Paxos roles of this replica that were killed by fault injection. */
  readonly down = new Set<string>();
  stopped = false;
  /** The highest slot that the replica has applied. It applies them in order. */
  appliedThrough = 0;

  constructor(readonly id: number) {}
}

/**
 * True if the slot only maintains client sessions and leases. Views hide such slots, which would crowd out the rest.
 */
export function isKeepAlive(column: Column): boolean {
  return (
    column.type === 'slot' &&
    column.commandSummaries.length > 0 &&
    column.commandSummaries.every((summary) => KEEP_ALIVE_LABELS.has(summary))
  );
}

/** The maximum number of keep-alive columns retained, so that they do not evict the rest. */
const KEEP_ALIVE_COLUMNS_MAX = 15;
const REQUESTS_MAX = 2_000;

export class Board {
  readonly rows = new Map<number, BoardRow>();
  readonly #columnsMax: number;
  readonly #slots = new Map<number, SlotColumn>();
  readonly #elections = new Map<string, ElectionColumn>();
  /** A summary of each recent request, such as `put greeting`, by the request id with which proposals refer to it. */
  readonly #requests = new Map<string, string>();

  /** @param columnsMax the maximum number of columns retained */
  constructor(ids: Iterable<number> = [], columnsMax = 60) {
    this.#columnsMax = columnsMax;
    for (const id of ids) this.row(id);
  }

  /** The columns, in the order in which they began. */
  get columns(): Column[] {
    return [...this.#slots.values(), ...this.#elections.values()].sort((a, b) => a.sortKey - b.sortKey);
  }

  // Returns the row of a replica, and creates it if needed.
  row(id: number): BoardRow {
    const found = this.rows.get(id) ?? new BoardRow(id);
    this.rows.set(id, found);
    return found;
  }

  apply(step: Step): void {
    const { type, replica = 0, slot } = step;
    if (replica > 0 && type !== 'message') this.#onReplica(this.row(replica), step);
    if (type === 'received' && step.request !== undefined) this.#recordRequest(step.request, step);
    if (slot !== undefined && type !== 'message') this.#onSlot(this.#slotColumn(slot, step.at), step);
    if (step.ballot !== undefined && ['probing', 'preparing', 'leading', 'promised'].includes(type))
      this.#onElection(step.ballot, step);
    this.#evict();
  }

  /** Adds stage times from before the page was opened. Times that the page received live take precedence. */
  backfillCell(slot: number, replica: number, cell: Cell): void {
    const column = this.#slots.get(slot);
    column?.cells.set(replica, { ...cell, ...column.cells.get(replica) });
    if (cell.applied !== undefined) this.#onApplied(replica, slot);
  }

  /** Backfills an election step from before the page was opened. */
  backfillElection(step: Step): void {
    if (step.ballot !== undefined) this.#onElection(step.ballot, step);
    this.#evict();
  }

  slot(slot: number): SlotColumn | undefined {
    return this.#slots.get(slot);
  }

  /**
   * True if a replica must have progressed further in a slot than it has reported. Either it has applied a later slot,
   * or it is the leader and the other replicas' steps show that the slot was proposed or chosen.
   */
  isUnreported(column: SlotColumn, id: number): boolean {
    const cell = column.cells.get(id);
    if (cell?.applied !== undefined) return false;
    if ((this.rows.get(id)?.appliedThrough ?? 0) > column.slot) return true;
    const isLeaderOfBallot = Number(column.ballot.split('.')[1]) === id;
    if (!isLeaderOfBallot || cell?.chosen !== undefined) return false;
    // A follower learns from the leader that a slot is chosen, so the leader must know it too.
    const isChosenElsewhere = [...column.cells.values()].some(({ chosen }) => chosen !== undefined);
    // The column has this replica's ballot, but neither its `proposed` step nor any later one has arrived.
    const hasReportedNothing = cell === undefined && column.leader !== id;
    return isChosenElsewhere || hasReportedNothing;
  }

  #onApplied(replica: number, slot: number): void {
    const row = this.row(replica);
    row.appliedThrough = Math.max(row.appliedThrough, slot);
  }

  #onReplica(row: BoardRow, { type, leader = 0, role = '' }: Step): void {
    row.stopped = type === 'stopped';
    if (type === 'following') row.leader = leader;
    if (type === 'leading') row.leader = row.id;

    if (type === 'role-killed') row.down.add(role);
    if (type === 'role-restored') row.down.delete(role);
    if (type === 'started') row.down.clear();
  }

  #onSlot(column: SlotColumn, step: Step): void {
    const { type, replica = 0, ballot = column.ballot, at } = step;
    if (type === 'proposed') {
      column.leader = replica;
      column.at = Math.min(column.at, at);
      column.ballot = ballot;
      column.value = step.value ?? '';
      column.commands = step.commands ?? 0;
      column.commandSummaries = (step.requests ?? []).flatMap((name) => this.#requests.get(name) ?? []);
      return;
    }
    if (type === 'applied') {
      column.revision = step.revision ?? null;
      this.#onApplied(replica, column.slot);
    }
    const stage = STAGES.find((name) => name === type);
    if (stage === undefined) return;
    const cell = { ...column.cells.get(replica), [stage]: at };
    // An accept after the disk write is a new accept at a higher ballot, and its value is not on disk yet.
    if (stage === 'accepted' && at > (cell.durable ?? at)) delete cell.durable;
    if (stage === 'accepted') column.ballot = ballot;
    column.cells.set(replica, cell);
  }

  #onElection(ballot: string, { type, replica = 0, at, why = '' }: Step): void {
    const column =
      this.#elections.get(ballot) ?? new ElectionColumn(ballot, Number(ballot.split('.')[1] ?? replica), at);
    this.#elections.set(ballot, column);
    column.at = Math.min(column.at, at);
    if (why !== '') column.why = why;
    if (type === 'promised') column.promises.set(replica, at);
    if (type === 'preparing' && column.phase === 'probing') column.phase = 'preparing';
    if (type === 'leading') {
      // All earlier elections that are still open have lost.
      for (const other of this.#elections.values())
        if (other.at <= at && other.phase !== 'won') other.phase = 'lost';
      column.phase = 'won';
      column.wonAt = at;
    }
  }

  #slotColumn(slot: number, at: number): SlotColumn {
    const column = this.#slots.get(slot) ?? new SlotColumn(slot, at);
    this.#slots.set(slot, column);
    return column;
  }

  #recordRequest(name: string, { kind = '', key }: Step): void {
    this.#requests.set(name, describeCommand(kind, key));
    const [oldest] = this.#requests.keys();
    if (this.#requests.size > REQUESTS_MAX && oldest !== undefined) this.#requests.delete(oldest);
  }

  /** If there are too many columns, drops the oldest. Keep-alive columns go first while they exceed their own limit. */
  #evict(): void {
    if (this.#slots.size + this.#elections.size <= this.#columnsMax) return;
    const all = this.columns;
    const keepAlives = all.filter(isKeepAlive);
    const oldest = keepAlives.length > KEEP_ALIVE_COLUMNS_MAX ? keepAlives[0] : all[0];
    if (oldest?.type === 'slot') this.#slots.delete(oldest.slot);
    else if (oldest !== undefined) this.#elections.delete(oldest.ballot);
  }
}

/**
 * Returns the stage that a replica has reached in a slot, or null for none. A value that is not yet on its disk counts
 * only as accepted, even if the leader has already announced that it is chosen.
 */
export function stageOf(cell: Cell | undefined): Stage | null {
  if (cell !== undefined && cell.durable === undefined && STAGES.some((stage) => cell[stage] !== undefined))
    return 'accepted';
  return STAGES.findLast((stage) => cell?.[stage] !== undefined) ?? null;
}
