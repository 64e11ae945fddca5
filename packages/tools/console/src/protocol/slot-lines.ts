/**
 * Adds past log slots to the console's protocol board (board.ts), the table of slots by replica. `GET /v1/slots`
 * returns one JSON line for each slot. The board is normally built from live protocol events, so this file makes up the
 * `received` and `proposed` events that it would have seen.
 */
import { STAGES } from './step.js';
import type { Board } from './board.js';
import { type Cell } from './board.js';

export interface SlotLine {
  readonly slot: number;
  /** Null if the replica does not know the ballot. */
  readonly ballot: string | null;
  readonly value: 'batch' | 'configuration' | 'noop';
  readonly commands: readonly { readonly kind: string; readonly key?: string }[];
  readonly bytes: number;
  readonly revision: number;
  /** For each replica, when it reached each stage of this slot: `proposed`, `accepted`, `durable` and so on. */
  readonly replicas: readonly (Readonly<Record<string, number | null>> & { readonly id: number })[];
}

/** Adds a line of `GET /v1/slots` to the board. Its times have already been converted to one clock. */
export function applySlotLine(
  board: Board,
  { slot, ballot: reportedBallot, value, commands, bytes, revision, replicas }: SlotLine,
): void {
  const ballot = reportedBallot ?? '';
  const first = Math.min(
    ...replicas.flatMap((replica) => STAGES.map((stage) => replica[stage] ?? Number.POSITIVE_INFINITY)),
  );
  const leader = replicas.find(({ proposed }) => typeof proposed === 'number');
  const at = leader?.['proposed'] ?? first;
  if (!Number.isFinite(at)) return;
  // Skip the proposal if the board already has it.
  if (!board.slot(slot)?.leader) {
    // The board takes a slot's caption from the requests that it has seen, so register the first few under made-up ids.
    const requests = commands.slice(0, 5).map(({ kind, key }, i) => {
      const request = `slot ${slot}: ${i}`;
      board.apply({ type: 'received', at: 0, request, kind, key: key ?? null });
      return request;
    });
    const proposal = { slot, ballot, value, commands: commands.length, bytes, requests };
    board.apply({ type: 'proposed', at, replica: leader?.id ?? 0, ...proposal });
  }
  for (const each of replicas) {
    const stages = STAGES.flatMap((stage) => (typeof each[stage] === 'number' ? [[stage, each[stage]]] : []));
    if (stages.length > 0) board.backfillCell(slot, each.id, Object.fromEntries(stages) as Cell);
  }
  const column = board.slot(slot);
  if (column !== undefined) column.revision ??= revision;
}
