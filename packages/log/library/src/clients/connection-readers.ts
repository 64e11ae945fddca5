/** The readers of one WebSocket. Each request asks for one page, and says where that begins. */
import type { UncertainLogEntry } from '@kvd/machine';
import { KvdError } from '@kvd/protocol';
import {
  bytesOfCall,
  type ClientRequest,
  type ClientResponse,
  type EncodedEntry,
  encodeValue,
} from '@kvd/protocol/machine';
import { clearTimeout, setTimeout } from '@kvd/socket';
import type { Client, ClientService } from './client-service.js';
import { entrySource, SNAPSHOT_SOURCE } from './cursor-sources.js';
import { asChunks, eventSource } from './event-source.js';
import { IDLE_PAGE_MS, type Page, type PageCursor } from './page-cursor.js';

/** A reader that asks for no page for this long is closed. */
const READER_IDLE_MS = 30_000;
/** What an entry takes besides its command and its id. */
const ENTRY_OVERHEAD_BYTES = 40;

export type PageRequest = ClientRequest<'read-entries' | 'read-events' | 'read-snapshot'>;

interface Reader {
  readonly type: PageRequest['type'];
  readonly cursor: PageCursor<unknown>;
  /** The `from` of the request that continues it. */
  from: number;
  /** Null while a request waits. */
  idleTimer: NodeJS.Timeout | null;
}

export class ConnectionReaders {
  readonly #readers = new Map<number, Reader>();

  constructor(
    private readonly service: ClientService,
    private readonly client: Client,
  ) {}

  /** @throws KvdError */
  async read(request: PageRequest): Promise<ClientResponse> {
    const { service, client } = this;
    const { from } = request;
    switch (request.type) {
      case 'read-entries': {
        const { follow, unknownOutcomes } = request;
        const options = { ...(from > 0 && { from }), follow, unknownOutcomes };
        const { items: entries, isLast } = await this.#nextPage(
          request,
          () => service.openCursor(client, entrySource(options, encodeEntry)),
          (items) => (items.at(-1)?.index ?? from - 1) + 1,
        );
        service.metrics.calls.entries += entries.length;
        return { type: 'entries', entries, isLast };
      }
      case 'read-events': {
        const options = { ...(from > 0 && { from }), follow: request.follow };
        const nextAfter = (items: readonly { next: number }[]): number => items.at(-1)?.next ?? from;
        const { items, isLast } = await this.#nextPage(
          request,
          () => service.openCursor(client, eventSource(service, client.caller, options, asChunks)),
          nextAfter,
        );
        return { type: 'events', chunks: items.map(({ bytes }) => bytes), next: nextAfter(items), isLast };
      }
      case 'read-snapshot': {
        const open = () => {
          // Another snapshot has other bytes.
          if (from > 0)
            throw new KvdError('KVD_UNAVAILABLE', `the reader has paused for over ${READER_IDLE_MS} ms`);
          return service.openCursor(client, SNAPSHOT_SOURCE);
        };
        const { items: chunks, isLast } = await this.#nextPage(request, open, (items) => from + items.length);
        return { type: 'chunks', chunks, isLast };
      }
    }
  }

  close(id: number): void {
    const reader = this.#readers.get(id);
    this.#readers.delete(id);
    clearTimeout(reader?.idleTimer ?? undefined);
    reader?.cursor.close();
  }

  closeAll(): void {
    for (const id of this.#readers.keys()) this.close(id);
  }

  /** `open` is called unless the request continues a reader. `fromAfter` gives the `from` of the request that follows a page. */
  async #nextPage<Item>(
    { type, reader: id, from }: PageRequest,
    open: () => PageCursor<Item>,
    fromAfter: (items: readonly Item[]) => number,
  ): Promise<Page<Item>> {
    let reader = this.#readers.get(id);
    if (reader?.type !== type || reader.from !== from || reader.idleTimer === null) {
      this.close(id);
      reader = { type, cursor: open(), from, idleTimer: null };
      this.#readers.set(id, reader);
    }
    clearTimeout(reader.idleTimer ?? undefined);
    reader.idleTimer = null;
    try {
      const page = (await reader.cursor.take(IDLE_PAGE_MS)) as Page<Item>;
      reader.from = fromAfter(page.items);
      if (this.#readers.get(id) === reader)
        reader.idleTimer = setTimeout(() => this.close(id), READER_IDLE_MS);
      return page;
    } catch (error) {
      if (this.#readers.get(id) === reader) this.close(id);
      throw error;
    }
  }
}

function encodeEntry({
  index,
  timeMs,
  version,
  id = '',
  rejected,
  command,
}: UncertainLogEntry): readonly [EncodedEntry, number] {
  const bytes = encodeValue(command);
  const entry = { index, timeMs, version, id, rejected: rejected ?? null, command: bytes };
  return [entry, ENTRY_OVERHEAD_BYTES + bytesOfCall({ id, bytes })];
}
