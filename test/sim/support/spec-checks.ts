/** Runs checks of the specification, several at a time, and reports each as a test. */
import { test } from 'tap';
import { type Check, type CheckResult, runChecks } from '../../../packages/verify/sim/src/spec/check.js';

export async function testChecks(checks: readonly Check[]): Promise<void> {
  const results: CheckResult[] = [];
  await runChecks(checks, (result) => results.push(result));
  for (const { name, isPassed, text } of results) void test(name, async (t) => t.ok(isPassed, text));
}
