/**
 * Flattens a configuration file into keys and values for `kvctl load`. The parsers (YAML, JSON, TOML and others) add
 * one *setting* for each leaf value, and its path becomes the key: {db: {hosts: [a]}} sets `db/hosts/0`. It refuses a
 * file in which two settings would overwrite or extend each other by accident, and one that expands beyond the limits.
 * No I/O.
 */
import { TextError } from '@kvd/protocol';
import type { Encoding } from '../io/bytes.js';
import { type LoadItem, readEntry, shortened } from './entry.js';
import { noteOnEdgeSpace } from './paste-errors.js';

/** The names and list indexes that lead to a value. */
export type Path = readonly (string | number)[];

export interface Setting {
  readonly line: number;
  readonly path: Path;
  /** The value as written, without quotes and escapes. Null for a null value, and for an empty list or mapping. */
  readonly text: string | null;
}

/** The deepest nesting of YAML and TOML. */
export const DEPTH_MAX = 100;
export const TOO_DEEP = `it is nested more than ${DEPTH_MAX} levels deep`;

/** Keeps the entries of the largest file within the default heap size of Node.js. */
const SETTINGS_MAX = 2_000_000;

export function tooMany(limit: number, what: string): string {
  return `it has more than ${limit} ${what}; split it, or convert it to JSON lines, which may have any size`;
}

/**
 * YAML aliases repeat values and every key repeats its path, so the entries may be far larger than their file. Their
 * total length is limited to EXPANSION_FACTOR_MAX times the file's, but this much is always allowed.
 */
const EXPANDED_LENGTH_ALWAYS_ALLOWED = 64 * 1024 * 1024;
const EXPANSION_FACTOR_MAX = 16;

/**
 * A file may hold several documents, as YAML does with `---`. The owner of a name (one part of a path) is the document
 * that first used it. Owners form a tree with the shape of the settings, and reveal conflicts between documents.
 */
interface NameOwner {
  readonly document: number;
  readonly line: number;
  /** Only for a mapping, which other documents may add names to. */
  readonly children: Map<string | number, NameOwner> | undefined;
}

export class SettingsFlattener {
  /** The result: the entries, problems, and notes for the user, each with its line. */
  readonly items: LoadItem[] = [];
  /**
   * The line of the last entry. It never decreases, even if a YAML merge key has reordered the settings. Otherwise,
   * resuming a load with --from-line would skip entries.
   */
  private lastLine = 1;
  private settingCount = 0;
  private expandedLength = 0;
  private readonly expandedLengthMax: number;
  /** The flattening rules that a note has already explained to the user. */
  private readonly explainedRules = new Set<string>();
  /**
   * For each key, the line of its setting, and its `shape`: the lengths of the names in its path if one contains a
   * slash, else empty. The shape distinguishes the paths ['a', 'b/c'] and ['a/b', 'c'], which give the same key.
   */
  private readonly originByKey = new Map<string, { readonly line: number; readonly shape: string }>();
  private readonly nameOwners = new Map<string | number, NameOwner>();

  constructor(
    private readonly encoding: Encoding,
    fileLength: number,
  ) {
    this.expandedLengthMax = Math.max(EXPANDED_LENGTH_ALWAYS_ALLOWED, EXPANSION_FACTOR_MAX * fileLength);
  }

  note(line: number, note: string): void {
    this.items.push({ line, note });
  }

  /**
   * @param document the number of its document, in a file that has several
   * @throws TextError when the setting conflicts with an earlier one, or exceeds the limit
   */
  add(setting: Setting, document?: number): void {
    const { path, text: value } = setting;
    const line = Math.max(this.lastLine, setting.line);
    this.lastLine = line;
    if (++this.settingCount > SETTINGS_MAX) throw new TextError(tooMany(SETTINGS_MAX, 'settings'), line);
    const key = path.join('/');
    this.expandedLength += key.length + (value?.length ?? 0);
    if (this.expandedLength > this.expandedLengthMax)
      throw new TextError(
        `its keys and values expand to more than ${Math.floor(this.expandedLengthMax / 2 ** 20)} MiB`,
        line,
      );
    if (document !== undefined) this.checkDocumentConflict(setting, document);
    if (value === null) {
      if (key !== '') this.note(line, `skipped ${shortened(key)}: it is null or empty`);
      return;
    }
    this.checkCollision(key, setting);
    this.explain(key, path, line);
    this.items.push(
      readEntry({ key, value }, line, this.encoding, key),
      ...noteOnEdgeSpace(key, value, line),
    );
  }

  /** Tells the user how paths become keys: one note for the first nested path, and one for the first list. */
  private explain(key: string, path: Path, line: number): void {
    const isInList = path.some((name) => typeof name === 'number');
    const rule = isInList ? 'list items are numbered' : 'nested names are joined with slashes';
    if ((!isInList && path.length === 1) || this.explainedRules.has(rule)) return;
    this.explainedRules.add(rule);
    this.note(line, `${rule}: ${shortened(path.join(' > '))} became the key ${shortened(key)}`);
  }

  /** Two different paths give the same key only if a name contains a slash. */
  private checkCollision(key: string, { path, line }: Setting): void {
    const hasSlash = path.some((name) => typeof name === 'string' && name.includes('/'));
    const shape = hasSlash ? path.map((name) => String(name).length).join() : '';
    const earlier = this.originByKey.get(key);
    if (earlier !== undefined && earlier.shape !== shape)
      throw new TextError(
        `this setting and another one in line ${earlier.line} would both become the key ${shortened(key)}; rename one of them`,
        line,
      );
    this.originByKey.set(key, { line, shape });
  }

  /**
   * Rejects a setting that another document of the file has already set. Documents may share mappings. If they shared a
   * value or a list, the result would be a blend of them.
   */
  private checkDocumentConflict({ path, line }: Setting, document: number): void {
    let owners = this.nameOwners;
    for (const [index, name] of path.entries()) {
      const isMapping = typeof name === 'string' && typeof path[index + 1] === 'string';
      // Only a top-level list reaches this point with an index. All its indexes count as 0, so it has one owner.
      const ownedName = typeof name === 'number' ? 0 : name;
      const owner = owners.get(ownedName) ?? { document, line, children: isMapping ? new Map() : undefined };
      owners.set(ownedName, owner);
      if (isMapping && owner.children !== undefined) {
        owners = owner.children;
        continue;
      }
      if (owner.document === document) return;
      const what = ownedName === 0 ? 'are lists' : `set ${shortened(path.slice(0, index + 1).join('/'))}`;
      throw new TextError(
        `the file has several documents, and both this one and the one at line ${owner.line} ${what}; load each document by itself, with its own --under`,
        line,
      );
    }
  }
}
