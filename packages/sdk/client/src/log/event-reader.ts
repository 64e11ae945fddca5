/** Reads the events of a log. A replica begins a command anew if the reader arrives in the middle of it, so each is yielded whole and once. */
import { ChunkReader, type EncodedEvents } from '@kvd/protocol/machine';
import type { Page, PageReader } from './page-reader.js';

/** Yields the commands of each page. @throws KvdError */
export async function* readEvents(
  reader: PageReader<'read-events'>,
  from: number,
): AsyncGenerator<readonly EncodedEvents[]> {
  const chunks = new ChunkReader();
  try {
    for (let next: Promise<Page<'read-events'>> | null = reader.nextPage(from); next !== null;) {
      const page: Page<'read-events'> = await next;
      // The next page travels while the application works on this one.
      next = page.isLast ? null : reader.nextPage(page.next);
      next?.catch(() => undefined);
      yield page.chunks.flatMap((chunk) => chunks.read(chunk));
    }
  } finally {
    reader.close();
  }
}
