/**
 * Fills in the generated regions of a reference page. A region names the entries that belong in it, so that the page
 * decides their grouping and order, and has hand-written text between the regions:
 *
 *     <!-- generated: id data tls* -->
 *     <!-- end of generated -->
 */
import path from 'node:path';

/** The entries of one page, such as options or error codes, as the source defines them. */
export interface Reference {
  /** The Markdown of each entry, by name. */
  readonly entries: ReadonlyMap<string, string>;
  /** Combines the entries of one region. */
  readonly join: (entries: readonly string[]) => string;
}

const REGION = /(?<start><!-- generated:(?<patterns>[^>]*)-->\n)[^]*?(?=<!-- end of generated -->)/g;

/** How the source cites the manual: the path of a page, optionally followed by a comma and a heading in quotes. */
const CITATION = /\b(docs\/[\w/-]+\.md)(?:, "([^"]+)")?/g;

/** Words of a help text that are typed or printed literally. Text that is already in backticks comes first. */
const LITERAL = new RegExp(
  [
    '`[^`]*`',
    "(?<!\\w)'[^']*'(?!\\w)",
    '(?<=\\()(?:kvctl |-- )[^)]*…',
    'kill -9|--readmit manual',
    '(?:kvd |kvctl put )?--[a-z][a-z0-9-]*',
    'kvctl (?:(?:member|cluster|drill) )?(?:add|readmit|list|compact|log|shell|status)\\b',
    '(?:http://|ID=)?HOST:(?:PORT|\\d+)(?:,…)?',
    '\\$SHELL|USER@HOST|/witness|\\b(?:kvd/log\\b|(?:kvd|bench|data)/)',
    '\\b(?:KVD|KVCTL|kvd)_\\w+',
    '(?<= )--?(?=[ ,;]|$)',
  ].join('|'),
  'g',
);

/**
 * Returns the page with all its regions generated anew. An entry goes into the first region that names it.
 * @throws Error if no region names an entry, or a region names something that does not exist
 */
export function regenerate(page: string, { entries, join }: Reference): string {
  const unplaced = new Map(entries);
  const take = (pattern: string): string[] => {
    const matcher = new RegExp(`^${pattern.replaceAll('*', '.*')}$`);
    const matches = [...unplaced].filter(([name]) => matcher.test(name));
    if (matches.length === 0)
      throw new Error(`"${pattern}" matches nothing in the source: remove it from its "generated:" comment`);
    for (const [name] of matches) unplaced.delete(name);
    return matches.map(([, markdown]) => markdown);
  };
  const result = page.replace(
    REGION,
    (_, start: string, patterns: string) =>
      `${start}\n${join(patterns.trim().split(/\s+/).flatMap(take))}\n\n`,
  );
  if (unplaced.size > 0)
    throw new Error(
      `add ${[...unplaced.keys()].join(', ')} to the "generated:" comment of a suitable section`,
    );
  return result;
}

export function row(...cells: readonly string[]): string {
  return `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |`;
}

export function table(columns: readonly string[], rows: readonly string[]): string {
  return [row(...columns), `|${'---|'.repeat(columns.length)}`, ...rows].join('\n');
}

/** Converts plain help text to Markdown, with code spans and with links to the pages that it names. */
export function markdownOf(text: string): string {
  return withLinks(
    text.replace(LITERAL, (literal) => (literal.startsWith('`') ? literal : `\`${literal}\``)),
  );
}

/** Converts the citations in a text to links that work in docs/reference/. */
export function withLinks(text: string): string {
  return text.replace(CITATION, (_, page: string, heading: string | undefined) => {
    const target = path.posix.relative('docs/reference', page);
    return heading === undefined ? `[${page}](${target})` : `[${heading}](${target}#${anchorOf(heading)})`;
  });
}

/** The anchor that GitHub gives a heading. */
export function anchorOf(heading: string): string {
  return heading
    .toLowerCase()
    .replace(/[^\w\- ]/g, '')
    .replaceAll(' ', '-');
}

/** Lists names as code, separated by commas. */
export function codeList(names: Iterable<string>): string {
  return [...names].map((name) => `\`${name}\``).join(', ');
}

/** As markdownOf(), with a capital letter (except for the name etcd) and a period. */
export function sentenceOf(text: string): string {
  return `${markdownOf(text).replace(/^(?!etcd)[a-z]/, (letter) => letter.toUpperCase())}.`;
}
