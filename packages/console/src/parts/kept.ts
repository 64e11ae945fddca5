/** Remembers small texts in the browser. Where it keeps nothing for pages, they last as long as the page. */
import { effect, type Signal, signal } from '@preact/signals';

/** A signal that begins with what was kept under `name`. @param tabOnly forget it when the tab is closed */
export function kept(name: string, tabOnly = false): Signal<string> {
  const text = signal('');
  try {
    const store = tabOnly ? sessionStorage : localStorage;
    text.value = store.getItem(name) ?? '';
    effect(() => {
      try {
        if (text.value === '') store.removeItem(name);
        else store.setItem(name, text.value);
      } catch {
        // There is no room.
      }
    });
  } catch {
    // This browser has no such store.
  }
  return text;
}
