/** The tables of docs/reference/OPTIONS.md, from the option table of kvd. */
import {
  defaultText,
  OPTION_NAMES,
  OPTION_TABLE,
  type OptionName,
} from '../../../../packages/store/daemon/src/options/option-table.js';
import { variableOf } from '../../../../packages/store/daemon/src/options/options.js';
import { markdownOf, type Reference, row, sentenceOf, table } from './markdown.js';

export function optionsReference(): Reference {
  return {
    entries: new Map(OPTION_NAMES.map((name) => [name, optionRow(name)])),
    join: (rows) => table(['flag and variable', 'values', 'default', 'meaning'], rows),
  };
}

function optionRow(name: OptionName): string {
  const { allowed, describe } = OPTION_TABLE[name];
  return row(
    `\`--${name}\` \`${variableOf(name)}\``,
    markdownOf(allowed.replace('an integer from ', '')),
    markdownOf(defaultText(name)),
    sentenceOf(describe),
  );
}
