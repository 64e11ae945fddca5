/**
 * Yields the contents of a prefix, and again whenever they change; `Group.observe()` is built on this. A `Mirror` keeps
 * an in-memory copy of the prefix up to date. A `WatchReader` is the async iterator: it calls `take` for the next item
 * when its consumer is waiting, so a slow consumer gets only the latest state.
 */
import { checkOptions, KvdError } from '@kvd/store-protocol';
import { checkObject, checkSignal } from '../checks.js';
import { isTimeout, onAbort } from '../abort.js';
import type { Entry } from '../entry.js';
import { Mirror } from '../mirror/mirror.js';
import type { OperationOptions } from '../options.js';
import type { ClientContext } from '../client-context.js';
import { WatchReader } from '../watch/watch-reader.js';

export function observeRange<T>(
  context: ClientContext,
  prefix: string,
  toView: (entries: readonly Entry[]) => T,
  options: OperationOptions,
): AsyncIterableIterator<T> {
  const signal = checkSignal(checkObject('options', options).signal);
  let mirror: Mirror | null = null;
  /** Null while the iteration is running. `{ error: null }` is a normal end. */
  let end: { readonly error: Error | null } | null = null;
  /** A fingerprint of the state that was yielded last: its keys and their revisions. */
  let lastYielded: string | null = null;

  /** Returns the current view, or undefined if there is nothing new to yield. */
  const take = (): T | undefined => {
    if (mirror === null || end !== null) return undefined;
    const entries = mirror.entries();
    const state = entries.map(({ key, modRevision }) => `${modRevision} ${key}`).join('\n');
    if (state === lastYielded) return undefined;
    lastYielded = state;
    return toView(entries);
  };
  /** Ends the iteration with `error`. Null and KVD_CLOSED end it normally. */
  const finish = (error: unknown): void => {
    end ??= {
      error: error instanceof KvdError && error.code === 'KVD_CLOSED' ? null : (error as Error | null),
    };
    removeAbortListener();
    mirror?.close();
    reader.deliver();
  };
  const reader: WatchReader<T> = new WatchReader({
    take,
    endState: () => end,
    onReaderLeft: () => finish(null),
  });
  const removeAbortListener =
    signal === undefined || signal.aborted
      ? (): void => undefined
      : onAbort(signal, () => {
          // An ordinary abort ends the iteration silently, but a timeout is reported as an error.
          if (isTimeout(signal)) end = { error: new KvdError('KVD_CLOSED', 'the signal timed out') };
          finish(null);
        });

  const onUpdate = (): void => {
    if (mirror?.signal.aborted) finish(mirror.signal.reason);
    else reader.deliver();
  };
  const open = async (): Promise<Mirror> => {
    checkOptions(options);
    return Mirror.open(context, { ...options, prefix }, { onUpdate });
  };
  void open().then((opened) => {
    mirror = opened;
    if (end !== null) opened.close();
    reader.deliver();
  }, finish);
  return reader;
}
