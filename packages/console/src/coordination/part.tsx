/** One of the boxes of this view: what a thing is, which ones there are, and the command that makes one. And how they stay fresh. */
import { useSignal } from '@preact/signals';
import { type ComponentChildren, toChildArray } from 'preact';
import { useEffect } from 'preact/hooks';
import { isAborted, sentenceOf } from '../api/call.js';
import { Command } from '../parts/basics.js';
import { whileSeen } from '../parts/visible.js';
import { sleep } from '../state/cluster.js';

const REFRESH_MS = 2_000;

/** Reads again and again while the page is seen, and at once when one of `inputs` changes. Null: not read yet. */
export function useFresh<T>(
  read: (signal: AbortSignal) => Promise<T>,
  inputs: readonly unknown[] = [],
): { readonly now: T | null; readonly problem: string } {
  const now = useSignal<T | null>(null);
  const problem = useSignal('');
  useEffect(() => {
    const stop = new AbortController();
    void whileSeen(stop.signal, async (signal) => {
      while (!signal.aborted) {
        try {
          now.value = await read(signal);
          problem.value = '';
        } catch (error) {
          if (!isAborted(error)) problem.value = sentenceOf(error);
        }
        await sleep(REFRESH_MS);
      }
    });
    return () => stop.abort();
  }, inputs);
  return { now: now.value, problem: problem.value };
}

interface PartProps {
  readonly title: string;
  readonly help: string;
  readonly command: string;
  /** An item of a list for each. */
  readonly children: ComponentChildren;
}

export function Part({ title, help, command, children }: PartProps) {
  return (
    <section class="part" aria-label={title}>
      <h2>{title}</h2>
      <p class="help">{help}</p>
      {toChildArray(children).length === 0 ? <p>None at the moment.</p> : <ul>{children}</ul>}
      <Command text={command} />
    </section>
  );
}
