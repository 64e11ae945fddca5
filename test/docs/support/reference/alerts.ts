/** The tables of docs/reference/ALERTS.md, from the rules in docs/deploy/alerts.yaml. Entries are named SEVERITY:ALERT. */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { root } from '../../../support/cluster.js';
import { type Reference, row, table } from './markdown.js';

interface Rule {
  readonly alert: string;
  readonly for?: string;
  readonly labels: { readonly severity: string };
  readonly annotations: Readonly<Partial<Record<'description' | 'remedy' | 'manual', string>>>;
}

// The parser is a dependency of kvctl.
const yaml = createRequire(path.join(root, 'packages/tools/kvctl/package.json'))('yaml') as {
  parse(text: string): { groups: { rules: (Rule | { readonly record: string })[] }[] };
};

export function alertsReference(): Reference {
  const { groups } = yaml.parse(readFileSync(path.join(root, 'docs/deploy/alerts.yaml'), 'utf8'));
  const rules = groups.flatMap((group) => group.rules).filter((rule) => 'alert' in rule);
  return {
    entries: new Map(rules.map((rule) => [`${rule.labels.severity}:${rule.alert}`, alertRow(rule)])),
    join: (rows) => table(['alert', 'condition', 'for', 'what to do'], rows),
  };
}

function alertRow({ alert, for: duration = '0s', annotations }: Rule): string {
  const { description, remedy, manual } = annotations;
  if (description === undefined || remedy === undefined)
    throw new Error(`add the annotations "description" and "remedy" to ${alert} in alerts.yaml`);
  const link =
    manual === undefined ? '' : ` See [the guide](${path.posix.relative('docs/reference', manual)}).`;
  return row(`\`${alert}\``, description, duration, remedy + link);
}
