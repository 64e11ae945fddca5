/**
 * Converts docstrings to Markdown. They are written to be read in the source and in editors, so their examples are
 * indented, and error codes, calls, types and pages of the manual appear without markup.
 */
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

/** Returns the address of the declaration with this name, if there is one. */
export type FindAddress = (name: string) => string | undefined;

const docs = fileURLToPath(new URL('../../../../docs', import.meta.url));

const TOKEN = new RegExp(
  [
    /```[^]*?```|`[^`]*`|\[[^\]]*\]\([^)]*\)/,
    /(?<example>(?<=\n\n) {4}.*(?:\n+ {4}.*)*)/,
    /\{@link (?<linked>[\w.]+)\}/,
    /\b(?<page>(?:docs\/)?(?:[a-z]+\/)?[A-Z][A-Z-]+)(?:\.md\b|(?=,\s+"))(?:,\s+"(?<heading>[^"]+)")?/,
    // An error code, a call such as kv.lock.acquire(), or a string.
    /(?<code>\b(?:KVD|LEVEL)_[A-Z_]+|\b[A-Za-z][\w.]*\(\)|(?<![\w`)])'[^'`\s]*'(?!\w))/,
    // A name that cannot be mistaken for an English word.
    /(?<name>\b(?:[A-Z][a-z]+){2,}\b|(?<=See )[A-Z]\w+)/,
    /(?<bracket><)/,
  ]
    .map(({ source }) => source)
    .join('|'),
  'g',
);
const TAG = /(?:^|\s)@(throws|example|returns|param|deprecated|interface|namespace)\b/;
/** Where a case begins in `@throws KvdError KVD_A: this. KVD_B, KVD_C: that.` */
const THROWN_CODES = /(?<=^KvdError|\.)\s+(?=KVD_\w+(?:,\s+KVD_\w+)*:)/;

export function markdownOf(docstring: string, findAddress: FindAddress): string {
  const [summary = '', ...tags] = docstring.split(TAG);
  const blocks = [summary.trim()];
  for (let index = 0; index < tags.length; index += 2)
    blocks.push(formatTag(tags[index] ?? '', tags[index + 1]?.trim() ?? ''));
  return blocks
    .filter((block) => block !== '')
    .join('\n\n')
    .replace(TOKEN, (token, ...rest) => formatToken(rest.at(-1), findAddress) ?? token);
}

/** A link to a page of the manual, which is named as `KEYS` or `docs/guide/KEYS`. Undefined if there is no such page. */
export function linkToManual(page: string, heading?: string): string | undefined {
  const file = ['guide/', 'reference/', 'examples/', 'internals/', '']
    .map((folder) => `${folder}${page.replace(/^docs\//, '')}.md`)
    .find((each) => existsSync(path.join(docs, each)));
  if (file === undefined) return undefined;
  const text = readFileSync(path.join(docs, file), 'utf8');
  const address = path.posix.relative('reference/api', file);
  if (heading !== undefined && text.includes(`# ${heading}\n`))
    return `[${heading}](${address}#${anchorOf(heading)})`;
  const [, title = page] = /^# (.*)/m.exec(text) ?? [];
  return `[${title}](${address})${heading === undefined ? '' : `, "${heading}"`}`;
}

/** The anchor that GitHub and the site give to a heading. */
export function anchorOf(heading: string): string {
  return heading
    .toLowerCase()
    .replace(/[^\w\- ]/g, '')
    .replaceAll(' ', '-');
}

function formatTag(tag: string, text: string): string {
  const sentence = text.replace(/\n +(?![ -])/g, ' ').replace(/\.?$/, '.');
  switch (tag) {
    case 'throws': {
      const [error, ...cases] = sentence.split(THROWN_CODES);
      // A sentence after the last case may be about all of them, which a list would hide.
      const isList = cases.length > 1 && !cases.at(-1)?.includes('. ');
      return isList ? `**Throws** ${error}\n\n- ${cases.join('\n- ')}` : `**Throws** ${sentence}`;
    }
    case 'example':
      return text.includes('```') ? text : codeBlock(text);
    case 'returns':
      return `Returns ${sentence}`;
    case 'param':
      return sentence.replace(/^\w+/, '`$&`:');
    case 'deprecated':
      return `**Deprecated.** ${text}`;
    default:
      return text;
  }
}

function formatToken(
  { example, linked, page, heading, code, name = linked, bracket }: Partial<Record<string, string>>,
  findAddress: FindAddress,
): string | undefined {
  if (example) return codeBlock(example.replace(/^ {4}/gm, ''));
  if (page) return linkToManual(page, heading?.replace(/\s+/g, ' '));
  if (code) return `\`${code}\``;
  if (bracket) return '\\<';
  const address = name && findAddress(name);
  if (address) return `[\`${name}\`](${address})`;
  return linked && `\`${linked}\``;
}

function codeBlock(code: string): string {
  return `\`\`\`ts\n${code}\n\`\`\``;
}
