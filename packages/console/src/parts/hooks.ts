/** Work that belongs to a part of the page, and ends with it. */
import { type Signal, useSignal } from '@preact/signals';
import { useEffect, useRef } from 'preact/hooks';
import { isAborted, sentenceOf } from '../api/call.js';

/** An effect that ends through its signal: when an input changes, or the part is gone. */
export function useUntilAborted(effect: (signal: AbortSignal) => unknown, inputs: readonly unknown[]): void {
  useEffect(() => {
    const stop = new AbortController();
    effect(stop.signal);
    return () => stop.abort();
  }, inputs);
}

type Task = (signal: AbortSignal) => Promise<unknown>;

export interface Attempt {
  readonly isBusy: Signal<boolean>;
  /** What went wrong with the last task; empty: nothing. */
  readonly problem: Signal<string>;
  /** Begins a task, and aborts the one before. */
  readonly run: (task: Task) => void;
  /** The same, but an old problem is shown until the task has ended. */
  readonly rerun: (task: Task) => void;
  readonly stop: () => void;
}

/** Runs requests, and keeps what went wrong. @param explain the sentence for an error; empty: it is none */
export function useAttempt(explain: (error: unknown) => string = sentenceOf): Attempt {
  const isBusy = useSignal(false);
  const problem = useSignal('');
  const latest = useRef<AbortController | null>(null);
  const stop = (): void => latest.current?.abort();
  useEffect(() => stop, []);
  const rerun = async (task: Task): Promise<void> => {
    stop();
    const own = (latest.current = new AbortController());
    isBusy.value = true;
    try {
      await task(own.signal);
      if (latest.current === own) problem.value = '';
    } catch (error) {
      if (!isAborted(error)) problem.value = explain(error);
    }
    isBusy.value &&= latest.current !== own;
  };
  const run = (task: Task): void => {
    problem.value = '';
    void rerun(task);
  };
  return { isBusy, problem, run, rerun: (task) => void rerun(task), stop };
}

/** A handler that gives a signal this value. */
export function setting<T>(signal: Signal<T>, value: T): () => void {
  return () => {
    signal.value = value;
  };
}
