/** Reads one key (`GET /v1/kv`), and follows changes of keys (`GET /v1/watch`). */
import type { Signal } from '@preact/signals';
import { type Bytes, bytesIn, encoded } from '../api/bytes.js';
import { isAborted } from '../api/call.js';
import { allLines, serverEvents } from '../api/streams.js';
import { whileSeen } from '../parts/visible.js';
import { sleep } from '../state/cluster.js';
import type { Span } from '../state/key-range.js';

export interface Entry {
  readonly value: Bytes;
  readonly modRevision: number;
  readonly version: number;
  /** Absent: the key stays. */
  readonly lease?: string;
}

/** Null: there is no such key. This is a scan of one key, for which it is no error that there is none. @throws ApiError */
export async function readEntry(name: Bytes, then: number, signal: AbortSignal): Promise<Entry | null> {
  const [line] = await allLines<Entry>(
    `/v1/kv?from=${encoded(name)}&to=${encoded(`${name}\0`)}${atRevision(then)}`,
    { signal },
  );
  return line === undefined ? null : { ...line, value: bytesIn(line, 'value') };
}

/** The part of a query that asks how it was at a revision. 0: as it is. */
export function atRevision(revision: number): string {
  return revision === 0 ? '' : `&revision=${revision}`;
}

// Follows the changes below a prefix while somebody looks at it (`GET /v1/watch`).

export interface Change {
  readonly key: Bytes;
  readonly isThere: boolean;
  readonly revision: number;
}

/** Nobody can read faster, and showing more would keep the replica busy. */
const PER_SECOND_MAX = 300;
const REST_MS = 10_000;
const RETRY_MS = 1_000;

/** Gets a change; null: some were left out, so the folder must be read again. */
type Listener = (change: Change | null) => void;

const listeners = new Set<Listener>();

/** Tells the listener of changes in the open folder. Returns a function that ends this. */
export function onChanges(listener: Listener): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** A browser opens only six connections to a replica. */
export const FOLLOWED_MAX = 3;

/** @param isFlood set while there are too many changes to show each. After a pause they are shown again */
export function followChanges(span: Span, stop: AbortSignal, isFlood: Signal<boolean>): Promise<void> {
  let isFirst = true;
  const onOpen = (): void => {
    isFlood.value = false;
    if (!isFirst) for (const listener of listeners) listener(null);
    isFirst = false;
  };
  return whileSeen(stop, (signal) => watch(span, signal, onOpen, isFlood));
}

async function watch(
  { from, to }: Span,
  signal: AbortSignal,
  onOpen: () => void,
  isFlood: Signal<boolean>,
): Promise<void> {
  while (!signal.aborted) {
    const round = new AbortController();

    let seen = 0;
    const second = setInterval(() => {
      seen = 0;
    }, 1_000);
    try {
      await serverEvents(
        `/v1/watch?from=${encoded(from)}&to=${encoded(to)}`,
        AbortSignal.any([signal, round.signal]),
        (type, data) => {
          if (type !== 'message' || typeof data !== 'object' || data === null) return;
          seen += 1;
          if (seen > PER_SECOND_MAX) round.abort();
          const revision = Number(Reflect.get(data, 'modRevision') ?? 0);
          const isThere = Reflect.get(data, 'type') === 'put';
          for (const listener of listeners) listener({ key: bytesIn(data, 'key'), isThere, revision });
        },
        onOpen,
      );
    } catch (error) {
      if (signal.aborted) return;
      if (isAborted(error)) {
        isFlood.value = true;
        await sleep(REST_MS);
      }
    } finally {
      clearInterval(second);
    }
    await sleep(RETRY_MS);
  }
}

/** The props of what is open beside the folder `at`. `back` closes it. */
export interface FolderSide {
  readonly at: Bytes;
  readonly back: string;
}
