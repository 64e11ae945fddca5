/**
 * Shared parts of the console's Coordination view. `Panel` lists the resources of one kind, such as all locks, with a
 * description and an example kvctl command. `usePolling()` keeps the data current.
 */
import { useSignal } from '@preact/signals';
import { type ComponentChildren, toChildArray } from 'preact';
import { useEffect } from 'preact/hooks';
import { isAborted, errorMessageOf } from '../api/call.js';
import { Command } from '../ui/command.js';
import { whileVisible } from '../ui/page-visibility.js';
import { sleep } from '../sleep.js';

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

interface PanelProps {
  readonly title: string;
  readonly help: string;
  readonly command: string;
  /** One list item for each instance. */
  readonly children: ComponentChildren;
}

export function Panel({ title, help, command, children }: PanelProps) {
  return (
    <section class="panel" aria-label={title}>
      <h2>{title}</h2>
      <p class="help">{help}</p>
      {toChildArray(children).length === 0 ? <p>None.</p> : <ul>{children}</ul>}
      <Command text={command} />
    </section>
  );
}
