/** The records of the command index, as they are stored in its files and sent to peers. */
import { type Decoded, list, record, uint } from '@kvd/protocol';

export const PAGE_SLOTS = 256;
/** The lengths of lists and blocks are limited only by the size of their file. */
export const UNLIMITED = 2 ** 32 - 1;

const slotCodec = record('slot', {
  slot: uint('slot'),
  /** The indexes of its first and last command. */
  firstIndex: uint('index'),
  lastIndex: uint('index'),
  timeMs: uint('time'),
  version: uint('version'),
  /** The commands that were not applied, by their positions among all commands of the batch, in ascending order. */
  skipped: list('skipped', UNLIMITED, uint('position')),
});
export const pageCodec = list('slots', PAGE_SLOTS, slotCodec);

/** A slot in which at least one command was applied. */
export type AppliedSlot = Decoded<typeof slotCodec>;
