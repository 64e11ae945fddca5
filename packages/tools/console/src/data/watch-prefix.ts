/**
 * Keeps the console's key browser live. `watchChanges()` watches the key ranges of the open folder (a key prefix)
 * through `GET /v1/watch`. Every change is passed to the components that subscribed with `onChanges()`.
 */
import type { Signal } from '@preact/signals';
import { type Bytes, readBytesField, percentEncode } from '../api/bytes.js';
import { isAborted } from '../api/call.js';
import { readServerEvents } from '../api/streams.js';
import { whileVisible } from '../ui/page-visibility.js';
import { sleep } from '../sleep.js';
import type { KeySpan } from '../state/key-range.js';

export interface KeyChange {
  readonly key: Bytes;
  readonly exists: boolean;
  readonly revision: number;
}

/** Users cannot read changes any faster, and showing more would put needless load on the replica. */
const EVENTS_PER_SECOND_MAX = 300;
const THROTTLE_PAUSE_MS = 10_000;
const RETRY_MS = 1_000;

/** Receives a change, or null if changes were missed and the folder must be reloaded. */
type Listener = (change: KeyChange | null) => void;

const listeners = new Set<Listener>();

/** Subscribes the listener to changes in the open folder. Returns a function that unsubscribes it. */
export function onChanges(listener: Listener): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** The maximum number of watches for one folder. A browser opens only six connections to a replica. */
export const WATCHES_MAX = 3;

/**
 * Watches a key range while the page is visible, and notifies the listeners, until `stop` is aborted. If changes exceed
 * EVENTS_PER_SECOND_MAX, the watch is closed, `isThrottled` is set, and a new watch opens after a pause.
 */
export function watchChanges(span: KeySpan, stop: AbortSignal, isThrottled: Signal<boolean>): Promise<void> {
  let isFirst = true;
  const onOpen = (): void => {
    isThrottled.value = false;
    // A reopened watch starts at the present, so the listeners may have missed changes.
    if (!isFirst) for (const listener of listeners) listener(null);
    isFirst = false;
  };
  return whileVisible(stop, (signal) => watch(span, signal, onOpen, isThrottled));
}

async function watch(
  { from, to }: KeySpan,
  signal: AbortSignal,
  onOpen: () => void,
  isThrottled: Signal<boolean>,
): Promise<void> {
  while (!signal.aborted) {
    const attempt = new AbortController();

    let eventsThisSecond = 0;
    const resetTimer = setInterval(() => {
      eventsThisSecond = 0;
    }, 1_000);
    try {
      await readServerEvents(
        `/v1/watch?from=${percentEncode(from)}&to=${percentEncode(to)}`,
        AbortSignal.any([signal, attempt.signal]),
        (type, data) => {
          if (type !== 'message' || typeof data !== 'object' || data === null) return;
          eventsThisSecond += 1;
          if (eventsThisSecond > EVENTS_PER_SECOND_MAX) attempt.abort();
          const revision = Number(Reflect.get(data, 'modRevision') ?? 0);
          const exists = Reflect.get(data, 'type') === 'put';
          for (const listener of listeners) listener({ key: readBytesField(data, 'key'), exists, revision });
        },
        onOpen,
      );
    } catch (error) {
      if (signal.aborted) return;
      // Aborted through `attempt`, because there were too many events.
      if (isAborted(error)) {
        isThrottled.value = true;
        await sleep(THROTTLE_PAUSE_MS);
      }
    } finally {
      clearInterval(resetTimer);
    }
    await sleep(RETRY_MS);
  }
}

/** The props of a side panel next to the folder `folder`. `closeHref` is the link that closes it. */
export interface FolderPanelProps {
  readonly folder: Bytes;
  readonly closeHref: string;
}
