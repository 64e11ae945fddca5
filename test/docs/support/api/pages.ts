/** Renders the pages of docs/reference/api, in Markdown that GitHub and the site both display. */
import type { Declaration, Item, Method, Property } from './declarations.js';
import { anchorOf, linkToManual, markdownOf } from './docstrings.js';
import { type Page, PAGES, type Section } from './layout.js';
import type { Code } from './signatures.js';

const NOTICE = '<!-- Generated from the docstrings by `npm run docs:reference`. Do not edit. -->';
/** A type with at least this many methods begins with links to them. */
const INDEXED_METHODS_MIN = 6;

interface Entry extends Declaration {
  readonly page: Page;
  readonly section: Section;
  readonly heading: string;
}

/** The text of each page, by its file name. */
export function renderPages(declarations: readonly Declaration[]): Map<string, string> {
  const entries = declarations.map((each) => ({
    ...each,
    ...placeOf(each),
    heading: headingOf(each, declarations),
  }));
  return new Map([
    ['README.md', overview()],
    ...PAGES.map((page) => [page.file, new PageRenderer(page, entries).render()] as const),
  ]);
}

function overview(): string {
  const rows = PAGES.map((page) => `| [${page.title}](${page.file}) | ${modulesOf(page)}: ${page.topic} |`);
  return `# JavaScript API

${NOTICE}

These pages describe every function, class and option of the package \`kvd\`. Your editor shows the same text. For
explanations and complete examples, read [the guide](../../README.md).

| page | topic |
|---|---|
${rows.join('\n')}

Durations are in milliseconds, and their names end in \`Ms\`. The client's keys and values are strings, which are stored as
UTF-8, or \`Uint8Array\`s. An operation that fails rejects with a [\`KvdError\`](client.md#kvderror), whose \`code\` is one of the
[error codes](../ERRORS.md). Both \`kvd\` and \`kvd/log\` export that class.

A \`?\` marks what is optional. A type that \`extends\` another also has the members of that type, which are listed only there.
`;
}

class PageRenderer {
  constructor(
    private readonly page: Page,
    private readonly entries: readonly Entry[],
  ) {}

  render(): string {
    const { title, topic, guides, sections } = this.page;
    const links = new Intl.ListFormat('en-GB').format(guides.map((name) => linkToManual(name) ?? name));
    return `${paragraphs(
      `# ${title}`,
      NOTICE,
      `This page covers ${topic}. Import from ${modulesOf(this.page)}.\nFor an introduction, read ${links}.`,
      sections.map((section) => this.index(section)).join('\n'),
      ...sections.flatMap((section) => [
        section.title === undefined ? '' : `## ${section.title}`,
        section.module === sections[0]?.module ? '' : `Import these from \`${section.module}\`.`,
        ...this.entriesOf(section).map((entry) =>
          this.entry(entry, section.title === undefined ? '##' : '###'),
        ),
      ]),
    )}\n`;
  }

  private entriesOf(section: Section): Entry[] {
    const { first } = section;
    const rankOf = ({ name, isExported }: Entry) =>
      first.includes(name) ? first.indexOf(name) : first.length + (isExported ? 0 : 1);
    return this.entries
      .filter((entry) => entry.section === section)
      .sort((a, b) => rankOf(a) - rankOf(b) || a.name.localeCompare(b.name, 'en'));
  }

  private index(section: Section): string {
    const { title, first } = section;
    const links = this.entriesOf(section)
      .filter(({ name }) => first.includes(name))
      .map((entry) => `[\`${entry.name}\`](${this.addressOf(entry)})`);
    if (title !== undefined) return `- [${title}](#${anchorOf(title)}): ${links.join(', ')}`;
    return links.length > 1 ? links.join(' · ') : '';
  }

  private entry(entry: Entry, level: string): string {
    const { name, kind, heading, overloads, alternatives, properties, methods } = entry;
    // With a period, the heading of Queue.status() would take the anchor of QueueStatus.
    const titleOf = (method: Method) =>
      `${name}${kind === 'constant' ? '.' : ': '}${method.name}()`.replace(/[[\]]/g, '\\$&');
    const index = methods.map((method) => `[\`${method.name}\`](#${anchorOf(titleOf(method))})`);
    return paragraphs(
      `${level} ${heading}`,
      ...overloads.map((item) =>
        paragraphs(item.code.text === name ? '' : this.code(item.code), this.description(item)),
      ),
      entry.isExported ? '' : 'This type is not exported by name.',
      alternatives.length > 0 ? 'It is one of:' : '',
      alternatives.map((item) => this.listItem(this.code(item.code), item)).join('\n'),
      this.properties(properties),
      methods.length >= INDEXED_METHODS_MIN ? `Methods: ${index.join(', ')}` : '',
      ...methods.flatMap((method) => [
        `${level}# ${titleOf(method)}`,
        ...method.overloads.flatMap((item) => [this.code(item.code), this.description(item)]),
      ]),
    );
  }

  private properties(properties: readonly Property[]): string {
    return properties
      .map((each) =>
        this.listItem(`**\`${each.name}${each.isOptional ? '?' : ''}\`** ${this.code(each.code)}`, each),
      )
      .join('\n');
  }

  private listItem(label: string, item: Item): string {
    const separator = item.docstring === '' ? '\n' : ' — ';
    const text = `- ${label}${separator}${this.description(item)}`.trimEnd().replace(/\n(?=.)/g, '\n  ');
    return text.includes('\n\n') ? `${text}\n` : text;
  }

  private description({ docstring, fields }: Item): string {
    const findAddress = (name: string) => {
      const named = this.entries.filter((entry) => entry.name === name);
      const entry = named.find(({ page }) => page === this.page) ?? named[0];
      return entry && this.addressOf(entry);
    };
    return paragraphs(markdownOf(docstring, findAddress), this.properties(fields));
  }

  /** A code span cannot contain links, but the HTML element can. */
  private code({ text, types }: Code): string {
    const escaped = text.replace(/[\\`*_~<[\]]/g, '\\$&');
    const linked = escaped.replace(/\w+/g, (name) => {
      const entry = this.entries.find(({ symbol }) => symbol === types.get(name));
      return entry === undefined ? name : `[${name}](${this.addressOf(entry)})`;
    });
    return linked === escaped && !text.includes('`') ? `\`${text}\`` : `<code>${linked}</code>`;
  }

  private addressOf({ page, heading }: Entry): string {
    return `${page === this.page ? '' : page.file}#${anchorOf(heading)}`;
  }
}

function placeOf({ module, file, name }: Declaration): Pick<Entry, 'page' | 'section'> {
  const places = PAGES.flatMap((page) => page.sections.map((section) => ({ page, section }))).filter(
    ({ section }) => section.module === module,
  );
  const place =
    places.find(({ section }) => section.pattern?.test(`${file}#${name}`)) ??
    places.find(({ section }) => section.pattern === undefined);
  if (place === undefined) throw new Error(`layout.ts has no section for ${name} of ${module}`);
  return place;
}

/** Anchors ignore case, so the constant `compare` must leave its anchor to the type Compare. */
function headingOf({ name, kind }: Declaration, all: readonly Declaration[]): string {
  if (kind === 'type') return name;
  if (all.some((other) => other.kind === 'type' && anchorOf(other.name) === anchorOf(name)))
    return `${name} (${kind})`;
  return kind === 'function' ? `${name}()` : name;
}

function modulesOf({ sections }: Page): string {
  return [...new Set(sections.map(({ module }) => `\`${module}\``))].join(' and ');
}

function paragraphs(...blocks: readonly string[]): string {
  return blocks
    .map((block) => block.trimEnd())
    .filter((block) => block !== '')
    .join('\n\n');
}
