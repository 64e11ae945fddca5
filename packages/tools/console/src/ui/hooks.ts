/** Hooks for asynchronous work that is tied to the lifetime of a component. */
import { type Signal, useSignal } from '@preact/signals';
import type { RefObject } from 'preact';
import { useEffect, useLayoutEffect, useMemo, useRef } from 'preact/hooks';
import { isAborted, errorMessageOf } from '../api/call.js';
import { Writer } from '../api/writer.js';

/** An effect that is canceled through its abort signal when an input changes or the component unmounts. */
export function useAbortableEffect(
  effect: (signal: AbortSignal) => unknown,
  inputs: readonly unknown[],
): void {
  useEffect(() => {
    const stop = new AbortController();
    effect(stop.signal);
    return () => stop.abort();
  }, inputs);
}

type Task = (signal: AbortSignal) => Promise<unknown>;

export interface AsyncTask {
  readonly isBusy: Signal<boolean>;
  /** The error message of the last task, or an empty string. */
  readonly errorMessage: Signal<string>;
  /** Starts a task and aborts the previous one. */
  readonly run: (task: Task) => void;
  /** Like `run`, but the previous error stays visible until the task has finished. */
  readonly rerun: (task: Task) => void;
  readonly stop: () => void;
}

/**
 * Runs requests and tracks their busy and error state.
 * @param describeError returns the message for an error, or an empty string to ignore it
 */
export function useAsyncTask(describeError: (error: unknown) => string = errorMessageOf): AsyncTask {
  const isBusy = useSignal(false);
  const errorMessage = useSignal('');
  const latest = useRef<AbortController | null>(null);
  const stop = (): void => latest.current?.abort();
  useEffect(() => stop, []);
  const rerun = async (task: Task): Promise<void> => {
    stop();
    const controller = (latest.current = new AbortController());
    isBusy.value = true;
    try {
      await task(controller.signal);
      if (latest.current === controller) errorMessage.value = '';
    } catch (error) {
      if (!isAborted(error)) errorMessage.value = describeError(error);
    }
    // If a newer task has started meanwhile, the hook stays busy until that task ends.
    isBusy.value &&= latest.current !== controller;
  };
  const run = (task: Task): void => {
    errorMessage.value = '';
    void rerun(task);
  };
  return { isBusy, errorMessage, run, rerun: (task) => void rerun(task), stop };
}

/** The writer of a button or a form. Once one of `inputs` has changed, a click no longer repeats an earlier one. */
export function useWriter(inputs: readonly unknown[] = []): Writer {
  return useMemo(() => new Writer(), inputs);
}

/**
 * For an element that follows a control which has removed or disabled itself, such as the Edit button after Save. When
 * one of `inputs` changes, the element takes the keyboard focus if nothing else has it.
 */
export function useLostFocus<T extends HTMLElement>(
  inputs: readonly unknown[],
  isEnabled = true,
): RefObject<T | null> {
  const target = useRef<T>(null);
  useLayoutEffect(() => {
    const { activeElement, body } = document;
    if (isEnabled && (activeElement === body || activeElement?.matches(':disabled'))) target.current?.focus();
  }, inputs);
  return target;
}

/** Returns an event handler that sets a signal to this value. */
export function setterOf<T>(signal: Signal<T>, value: T): () => void {
  return () => {
    signal.value = value;
  };
}
