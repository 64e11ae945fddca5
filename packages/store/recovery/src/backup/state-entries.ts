/** Reads the keys of a state that has been rebuilt in a scratch directory, as `entriesOfBackup` reads a backup's. */
import type { Entry, ScanPage, ScanRequest } from '@kvd/store-protocol';
import { type KvState, PLAIN_SCAN } from '@kvd/state';
import { asPromise } from '@kvd/storage';

/** Yields the entries with `from <= key < to`, in key order. An empty `to` means no upper bound. */
export async function* entriesOfState(
  state: KvState,
  { from, to }: Pick<ScanRequest, 'from' | 'to'>,
): AsyncGenerator<Entry, void, void> {
  for (let next: Uint8Array | null = from; next !== null;) {
    const request: ScanRequest = { ...PLAIN_SCAN, from: next, to };
    const page: ScanPage = await asPromise<ScanPage>((done) => state.scan(request, done));
    yield* page.entries;
    next = page.next;
  }
}
