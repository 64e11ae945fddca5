import type { Test } from 'tap';

/** Asserts that the invariant checker throws a safety violation of this rule. */
export function objects(t: Test, rule: string, judging: () => void, message = rule): void {
  try {
    judging();
  } catch (error) {
    t.match(error, { name: 'Violation', kind: 'safety', rule }, message);
    return;
  }
  t.fail(`${message}: the judge did not object`);
}
