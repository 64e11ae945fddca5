/** Declares the test of a planted bug, which runs its pinned seed (docs/internals/TESTING.md, "Pinned seeds"). */
import { test } from 'tap';
import { type PinnedBug, Pins } from '../../packages/verify/sim/src/bugs/pins.js';

/**
 * @param pins the name of the file in test/pins
 * @param plant plants the bug for the whole test, and returns the function that removes it
 */
export function testPinnedBug(pins: string, bug: PinnedBug, plant?: () => () => void): void {
  void test(`a planted bug is found: ${bug.name}`, async (t) => {
    if (plant !== undefined) t.teardown(plant());
    t.pass(await new Pins(pins).expose(bug));
  });
}

/** The same for a rare situation that the simulator must reach. `run` resolves with the lines of the trace that show it. */
export function testPinnedSituation(pins: string, situation: PinnedBug): void {
  void test(`a pinned seed reaches a situation: ${situation.name}`, async (t) => {
    t.ok(await new Pins(pins).expose(situation));
  });
}

export function describeViolation(
  violation: { readonly rule: string; readonly message: string } | null | undefined,
): string | undefined {
  return violation ? `${violation.rule}: ${violation.message}` : undefined;
}
