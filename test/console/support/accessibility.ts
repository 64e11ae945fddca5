/** Checks a page of the console for accessibility violations, using axe-core. */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import type { Page } from 'playwright-core';

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
/** A script that lists a page's accessibility violations and the elements affected. */
const FAULTS = (
  rules: string,
): string => `axe.run({ resultTypes: ['violations']${rules} }).then(({ violations }) =>
  violations.map(({ id, nodes }) => id + ': ' + nodes.map(({ target }) => target.join(' ')).join(', ')))`;

/** @param colorsOnly skip the rules that do not depend on colors */
export async function faultsOf(page: Page, colorsOnly = false): Promise<readonly string[]> {
  if (!(await page.evaluate('"axe" in window'))) await page.evaluate(AXE);
  const rules = colorsOnly ? ", runOnly: ['color-contrast']" : '';
  return (await page.evaluate(FAULTS(rules))) as readonly string[];
}
