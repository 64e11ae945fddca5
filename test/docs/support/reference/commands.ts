/** The sections of docs/reference/COMMANDS.md, from the command table of kvctl. */
import {
  type AnyCommandRow,
  commandName,
  isOperand,
} from '../../../../packages/tools/kvctl/src/cli/command-table.js';
import { COMMANDS } from '../../../../packages/tools/kvctl/src/cli/commands.js';
import {
  CONNECTION_OPTIONS,
  globalOptionDefinitions,
} from '../../../../packages/tools/kvctl/src/cli/define/globals.js';
import { markdownOf, type Reference, row, sentenceOf, table } from './markdown.js';

/** The fields of a yargs option that the page shows. */
interface Definition {
  readonly describe?: string | undefined;
  readonly type?: string | undefined;
  readonly alias?: string | readonly string[] | undefined;
  readonly demandOption?: boolean | string | undefined;
  readonly array?: boolean | undefined;
}

/** The entries are `global-options` and the commands, with a colon for the space: `lease:grant`. */
export function commandsReference(): Reference {
  const globalRows = Object.entries(globalOptionDefinitions()).map(([name, each]) => optionRow(name, each));
  const entries = new Map([['global-options', table(['option', 'default', 'meaning'], globalRows)]]);
  for (const [words, command] of Object.entries(COMMANDS))
    entries.set(commandName(words).replace(' ', ':'), sectionOf(words, command));
  return { entries, join: (sections) => sections.join('\n\n') };
}

function sectionOf(words: string, command: AnyCommandRow): string {
  const rows = Object.entries(command.options ?? {}).map(([name, kind]) =>
    isOperand(words, name)
      ? describedRow(`\`${name.toUpperCase()}\``, kind.yargs(name).describe ?? '')
      : optionRow(name, kind.yargs(name)),
  );
  // Further paragraphs of an epilogue follow the table. One with indented lines is laid out in columns.
  const [notes = '', ...details] = (command.epilogue ?? '').split('\n\n');
  const defaultNote = command.isDefault ? `\`kvctl ${words.split(' ')[0]}\` alone does the same.` : '';
  return [
    `### kvctl ${commandName(words)}`,
    [sentenceOf(command.summary), markdownOf(notes), defaultNote].filter(Boolean).join('\n'),
    textBlock(synopsisOf(words)),
    rows.length === 0 ? '' : table(['argument or option', 'default', 'meaning'], rows),
    ...details.map((text) => (text.includes('\n  ') ? textBlock(text) : markdownOf(text))),
    globalOptionsOf(command),
  ]
    .filter(Boolean)
    .join('\n\n');
}

/** Converts `get <keys..>` to `kvctl get KEYS…`. */
function synopsisOf(words: string): string {
  const operands = words
    .replace('[program]', '[-- PROGRAM…]')
    .replace(/(?<=[<[])[a-z-]+/g, (name) => name.toUpperCase())
    .replaceAll('..', '…')
    .replace(/[<>]/g, '');
  return `kvctl ${operands}`;
}

function optionRow(name: string, { describe = '', type, alias, demandOption, array }: Definition): string {
  const flags = [...[alias ?? []].flat().map((letter) => `-${letter}`), `--${name}`];
  const label = flags.map((flag) => `\`${flag}\``).join(', ');
  const description = describe.replace(' (required)', '') + (array ? '; may be repeated' : '');
  if (demandOption || describe.includes('(required)'))
    return describedRow(label, `${description} [required]`);
  return describedRow(label, type === 'boolean' ? `${description} [off]` : description);
}

/** A help text gives its default in brackets at the end. */
function describedRow(label: string, describe: string): string {
  const [, meaning = describe, defaultText = ''] = /^(.*) \[([^\]]*)\]$/.exec(describe) ?? [];
  return row(label, markdownOf(defaultText), sentenceOf(meaning));
}

function globalOptionsOf({ globalOptions }: AnyCommandRow): string {
  const connects = CONNECTION_OPTIONS.every((name) => globalOptions.includes(name));
  const others = [...new Set(globalOptions)].filter(
    (name) => !connects || !CONNECTION_OPTIONS.includes(name),
  );
  const names = [...(connects ? ['the connection options'] : []), ...others.map((name) => `\`--${name}\``)];
  return names.length === 0 ? '' : `[Global options](#global-options): ${names.join(', ')}.`;
}

function textBlock(text: string): string {
  return `\`\`\`text\n${text}\n\`\`\``;
}
