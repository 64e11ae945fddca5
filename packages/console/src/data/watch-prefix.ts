/** Watches a prefix for changes while it is displayed (`GET /v1/watch`). */
import type { Signal } from '@preact/signals';
import { type Bytes, bytesIn, encoded } from '../api/bytes.js';
import { isAborted } from '../api/call.js';
import { serverEvents } from '../api/streams.js';
import { whileVisible } from '../ui/page-visibility.js';
import { sleep } from '../sleep.js';
import type { Span } from '../state/key-range.js';

export interface Change {
  readonly key: Bytes;
  readonly isThere: boolean;
  readonly revision: number;
}

/** Users cannot read changes any faster, and showing more would put needless load on the replica. */
const PER_SECOND_MAX = 300;
const FLOOD_PAUSE_MS = 10_000;
const RETRY_MS = 1_000;

/** Receives a change, or null if changes were missed and the folder must be reloaded. */
type Listener = (change: Change | null) => void;

const listeners = new Set<Listener>();

/** Subscribes the listener to changes in the open folder. Returns a function that unsubscribes it. */
export function onChanges(listener: Listener): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** A browser opens only six connections to a replica. */
export const WATCHES_MAX = 3;

/** @param isFlood set while there are too many changes to show individually. The watch resumes after a pause */
export function followChanges(span: Span, stop: AbortSignal, isFlood: Signal<boolean>): Promise<void> {
  let isFirst = true;
  const onOpen = (): void => {
    isFlood.value = false;
    if (!isFirst) for (const listener of listeners) listener(null);
    isFirst = false;
  };
  return whileVisible(stop, (signal) => watch(span, signal, onOpen, isFlood));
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
        await sleep(FLOOD_PAUSE_MS);
      }
    } finally {
      clearInterval(second);
    }
    await sleep(RETRY_MS);
  }
}

/** The props of a side panel next to the folder `at`. `back` is the link that closes it. */
export interface FolderSide {
  readonly at: Bytes;
  readonly back: string;
}
