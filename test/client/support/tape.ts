/**
 * Runs abstract-level's test suite on tap: provides the part of tape's interface that the suite uses, and
 * counts its assertions.
 */
import type { Test } from 'tap';

export interface AssertionCount {
  passed: number;
  failed: number;
}

type Run = (t: object) => unknown;

/** tape's `test(name, run)`, which declares a subtest of `parent`. */
export function tapeTest(parent: Test, count: AssertionCount): (name: string, run: Run) => void {
  const counted = (passed: boolean): void => {
    if (passed) count.passed++;
    else count.failed++;
  };
  return (name, run) => {
    void parent.test(name, (t) =>
      run({
        plan: (assertions: number) => t.plan(assertions),
        end: () => t.end(),
        is: (found: unknown, wanted: unknown, name?: string) => counted(t.equal(found, wanted, named(name))),
        isNot: (found: unknown, other: unknown, name?: string) => counted(t.not(found, other, named(name))),
        same: (found: unknown, wanted: unknown, name?: string) =>
          counted(t.strictSame(found, wanted, named(name))),
        ok: (found: unknown, name?: string) => counted(t.ok(found, named(name))),
        pass: (name?: string) => counted(t.pass(named(name))),
        fail: (name?: string) => counted(t.fail(named(name))),
        throws: (act: () => unknown, isWanted: (error: unknown) => boolean) =>
          counted(t.ok(throwsWanted(act, isWanted), 'it throws the expected error')),
        doesNotThrow: (act: () => unknown) => counted(t.doesNotThrow(act) === true),
      }),
    );
  };
}

/**
 * Passes on only the name. The suite supplies more arguments, which tape ignores but tap would interpret as options.
 */
function named(name: string | undefined): string {
  return name ?? '(unnamed assertion)';
}

function throwsWanted(act: () => unknown, isWanted: (error: unknown) => boolean): boolean {
  try {
    act();
  } catch (error) {
    return isWanted(error);
  }
  return false;
}
