/** Packs the changes of a restore or a load into transactions, which are called "parts". */
import { REQUEST_BYTES_MAX } from '@kvd/protocol';
import { TXN_OPERATIONS_MAX } from '../limits.js';

/**
 * The maximum size of one part's conditions and operations. The rest of the request limit is reserved for the enclosing
 * command, with its author and reason.
 */
export const PART_BYTES_MAX = REQUEST_BYTES_MAX - 8 * 1024;

/** Yields the items in order, in parts that are not empty. A unit is split only if it exceeds a part by itself. */
export async function* packParts<Item>(
  units: AsyncIterable<readonly Item[]> | Iterable<readonly Item[]>,
  bytesOf: (item: Item) => number,
): AsyncGenerator<Item[], void, void> {
  let part: Item[] = [];
  let partBytes = 0;
  const lacksRoomFor = (items: readonly Item[]): boolean =>
    part.length + items.length > TXN_OPERATIONS_MAX ||
    items.reduce((sum, item) => sum + bytesOf(item), partBytes) > PART_BYTES_MAX;
  for await (const unit of units) {
    for (const [index, item] of unit.entries()) {
      if (part.length > 0 && lacksRoomFor(index === 0 ? unit : [item])) {
        yield part;
        part = [];
        partBytes = 0;
      }
      part.push(item);
      partBytes += bytesOf(item);
    }
  }
  if (part.length > 0) yield part;
}
