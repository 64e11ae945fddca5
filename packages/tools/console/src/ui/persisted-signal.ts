/**
 * Persists small strings in the browser's local or session storage. If storage is unavailable, they last only as long
 * as the page.
 */
import { effect, type Signal, signal } from '@preact/signals';

/**
 * Returns a signal that is initialized from, and saved to, the storage entry `name`.
 * @param tabOnly discard the value when the tab is closed
 */
export function persistedSignal(name: string, tabOnly = false): Signal<string> {
  const text = signal('');
  try {
    const store = tabOnly ? sessionStorage : localStorage;
    text.value = store.getItem(name) ?? '';
    effect(() => {
      try {
        if (text.value === '') store.removeItem(name);
        else store.setItem(name, text.value);
      } catch {
        // The storage quota is exhausted.
      }
    });
  } catch {
    // Storage is not available in this browser.
  }
  return text;
}
