/**
 * Fills the protocol board (board.ts), the table of log slots by replica, with the slots from before the page was
 * opened (`GET /v1/slots`).
 */
import { readAllLines } from '../api/streams.js';
import type { Board } from './board.js';
import { applySlotLine, type SlotLine } from './slot-lines.js';

const SLOTS = 30;

export async function backfill(board: Board): Promise<void> {
  try {
    for (const line of await readAllLines<SlotLine>(`/v1/slots?last=${SLOTS}`)) applySlotLine(board, line);
  } catch {
    // If past slots cannot be read, the board starts from the present.
  }
}
