/** Finds the waits whose order decides a race. Of a very large backlog, only those are moved (wait-order.ts). No I/O. */
import type { WaitCall } from './wait-call.js';

/** The `candidates` that are in a race with one of `waits`, but not in the same input of that race. */
export function competitorsOf(waits: readonly WaitCall[], candidates: readonly WaitCall[]): WaitCall[] {
  if (candidates.length === 0) return [];
  const inputs = new Map<unknown, object | 'several'>();
  for (const wait of waits)
    for (const [race, input] of wait.raceInputs)
      inputs.set(race, (inputs.get(race) ?? input) === input ? input : 'several');
  const competes = (wait: WaitCall): boolean =>
    wait.raceInputs.some(([race, input]) => (inputs.get(race) ?? input) !== input);
  return inputs.size === 0 ? [] : candidates.filter(competes);
}

/** `waits`, and the `ended` ones that would otherwise overtake one of them, in a race or as the receiver of a signal. */
export function withOvertakers(waits: readonly WaitCall[], ended: readonly WaitCall[]): WaitCall[] {
  const result = new Set<WaitCall>();
  for (let found = waits; found.length > 0; ) {
    for (const wait of found) result.add(wait);
    const signals = new Set(found.filter(({ type }) => type === 'signal').map(({ name }) => name));
    const rest = ended.filter((wait) => !result.has(wait));
    found = [...competitorsOf(found, rest), ...rest.filter(({ name }) => signals.has(name))];
  }
  return [...result];
}
