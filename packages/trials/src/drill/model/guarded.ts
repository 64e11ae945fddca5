/** Checks in the history that only the holder of a lock wrote through it. */
import type { HistoryRevision } from '@kvd/client';

export interface GuardedWrites {
  readonly writes: number;
  /** The number of different holders that wrote. */
  readonly tokens: number;
  /** Describes the first write by anybody else, or is null. */
  readonly wrong: string | null;
}

/**
 * `queue` is the prefix of the contenders' keys. The contender with the oldest key holds the lock, and the
 * revision that created this key is its token. `key` is what holders write. Its values begin with the token
 * of the writer.
 */
export async function guardedWrites(
  history: AsyncIterable<HistoryRevision>,
  queue: string,
  key: string,
): Promise<GuardedWrites> {
  const contenders = new Map<string, number>();
  const tokens = new Set<number>();
  let writes = 0;
  let wrong: string | null = null;
  for await (const { revision, events } of history) {
    const holder = Math.min(...contenders.values());
    for (const event of events) {
      const name = event.keyText();
      if (name.startsWith(queue)) {
        if (event.type === 'put') contenders.set(name, event.createRevision);
        else contenders.delete(name);
      } else if (name === key) {
        const token = Number(event.text().split(' ')[0]);
        writes += 1;
        tokens.add(token);
        if (token !== holder)
          wrong ??= `the write of revision ${revision} carries token ${token}, the holder's was ${holder}`;
      }
    }
  }
  return { writes, tokens: tokens.size, wrong };
}
