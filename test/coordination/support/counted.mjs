// A replicated object that counts the commands of each process. One that is done twice, or left out, shows.
export const initial = () => ({ total: 0, newer: 0, of: {}, wrong: [] });

export function apply(state, { by, n, isRefused }, { version }) {
  state.total += 1;
  // Nothing of that may stay.
  if (isRefused) throw new Error(`no ${by}-${n}`);
  const last = state.of[by] ?? 0;
  if (last !== n - 1) state.wrong.push(`${by}-${n} after ${last}`);
  state.of[by] = n;
  if (version > 1) state.newer += 1;
  return state.total;
}
