/**
 * Keeps the rows of a live list in place while the user points at it.
 *
 * Rule: while the latest event of the pointer was inside the list, a row that disappears keeps its place, and new rows come last.
 * Why: another row would move under the pointer, and take a click or a tap that was not meant for it.
 */
import { useSignal } from '@preact/signals';
import type { RefObject } from 'preact';
import { useRef } from 'preact/hooks';
import { useAbortableEffect } from './hooks.js';

/** With this many rows that are gone, the list takes no new ones until the pointer leaves. So it cannot grow without end. */
const GONE_ROWS_MAX = 100;

export interface SteadyRow<T> {
  /** The last known state. */
  readonly item: T;
  readonly isGone: boolean;
}

export function useSteadyRows<T extends { readonly id: string }>(
  items: readonly T[],
): { readonly rows: readonly SteadyRow<T>[]; readonly listRef: RefObject<HTMLUListElement | null> } {
  const listRef = useRef<HTMLUListElement>(null);
  const isPointedAt = useSignal(false);
  const shown = useRef<readonly SteadyRow<T>[]>([]);
  useAbortableEffect((signal) => {
    const onPointer = ({ target }: PointerEvent): void => {
      isPointedAt.value = target instanceof Node && listRef.current?.contains(target) === true;
    };
    document.addEventListener('pointermove', onPointer, { signal });
    document.addEventListener('pointerdown', onPointer, { signal });
  }, []);
  shown.current = keepPlaces(isPointedAt.value ? shown.current : [], items);
  return { rows: shown.current, listRef };
}

function keepPlaces<T extends { readonly id: string }>(
  shown: readonly SteadyRow<T>[],
  items: readonly T[],
): SteadyRow<T>[] {
  const current = new Map(items.map((item) => [item.id, item]));
  const rows = shown.map(({ item }) => ({
    item: current.get(item.id) ?? item,
    isGone: !current.has(item.id),
  }));
  if (rows.filter(({ isGone }) => isGone).length >= GONE_ROWS_MAX) return rows;
  for (const { item } of shown) current.delete(item.id);
  return [...rows, ...[...current.values()].map((item) => ({ item, isGone: false }))];
}
