/** The light or dark theme. It follows the system setting until the user chooses one. */
import { effect } from '@preact/signals';
import { Button } from './controls.js';
import { setterOf } from './hooks.js';
import { persistedSignal } from './persisted-signal.js';

export const theme = persistedSignal('kvd-theme');

effect(() => {
  document.documentElement.style.colorScheme = theme.value || 'light dark';
});

export function ThemeButton() {
  const isDark =
    theme.value === 'dark' || (theme.value === '' && matchMedia('(prefers-color-scheme: dark)').matches);
  const other = isDark ? 'light' : 'dark';
  return (
    <Button
      class="quiet theme"
      title={`Use ${other} colors`}
      aria-label={`Use ${other} colors`}
      onClick={setterOf(theme, other)}
    >
      <svg viewBox="0 0 20 20" width="18" height="18" aria-hidden="true">
        <circle cx="10" cy="10" r="7" fill="none" stroke="currentColor" stroke-width="1.6" />
        <path d="M10 3a7 7 0 0 1 0 14z" fill="currentColor" />
      </svg>
    </Button>
  );
}
