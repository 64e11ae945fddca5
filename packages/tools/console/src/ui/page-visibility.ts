/**
 * Stops event streams while the page is hidden, and restarts them when it becomes visible. A browser opens only six
 * connections to a replica, shared by all its tabs.
 */
const HIDDEN_MS = 5_000;

/**
 * Runs `task`, and aborts it when `signal` fires or the page has been hidden for HIDDEN_MS. A task that was aborted
 * because the page was hidden is started again when the page becomes visible.
 */
export async function whileVisible(
  signal: AbortSignal,
  task: (signal: AbortSignal) => Promise<void>,
): Promise<void> {
  while (!signal.aborted) {
    if (document.hidden) {
      await new Promise((resolve) => document.addEventListener('visibilitychange', resolve, { once: true }));
      continue;
    }
    const hiddenAbort = new AbortController();
    let timer = 0;
    const onVisibilityChange = (): void => {
      clearTimeout(timer);
      if (document.hidden) timer = setTimeout(() => hiddenAbort.abort(), HIDDEN_MS);
    };
    document.addEventListener('visibilitychange', onVisibilityChange);
    await task(AbortSignal.any([signal, hiddenAbort.signal]));
    document.removeEventListener('visibilitychange', onVisibilityChange);
    clearTimeout(timer);
    if (!hiddenAbort.signal.aborted) return;
  }
}
