/** Keeps the data of a view current by reading it again every few seconds. */
import { useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { isAborted, errorMessageOf } from '../api/call.js';
import { sleep } from '../sleep.js';
import { whileVisible } from './page-visibility.js';

const REFRESH_MS = 2_000;

/**
 * Polls while the page is visible, and immediately when one of `inputs` changes. The result is null until the first
 * read completes. `problem` is the error message of the last read, or an empty string.
 */
export function usePolling<T>(
  read: (signal: AbortSignal) => Promise<T>,
  inputs: readonly unknown[] = [],
): { readonly result: T | null; readonly problem: string } {
  const result = useSignal<T | null>(null);
  const problem = useSignal('');
  useEffect(() => {
    const stop = new AbortController();
    void whileVisible(stop.signal, async (signal) => {
      while (!signal.aborted) {
        try {
          result.value = await read(signal);
          problem.value = '';
        } catch (error) {
          if (!isAborted(error)) problem.value = errorMessageOf(error);
        }
        await sleep(REFRESH_MS);
      }
    });
    return () => stop.abort();
  }, inputs);
  return { result: result.value, problem: problem.value };
}
