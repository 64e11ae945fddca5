/**
 * Flattens a configuration file into keys and values for `kvctl load`. The parsers (YAML, JSON, TOML and others) add
 * one *setting* for each leaf value, and its path becomes the key: {db: {hosts: [a]}} sets `db/hosts/0`. No I/O.
 *
 * A file is refused if
 * - two different paths give the same key, as {a: {b: 1}, 'a/b': 2} does
 * - two of its documents (YAML separates them with `---`) set the same value or list
 * - it expands to too many bytes.
 */
import { TextError } from '@kvd/store-protocol';
import type { Encoding } from '../io/bytes.js';
import { readEntry, shortened } from './entry.js';
import type { ParsedFile } from './parsed-file.js';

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

/**
 * YAML aliases repeat values and every key repeats its path, so the entries may be far larger than their file. Their
 * total length is limited to EXPANSION_FACTOR_MAX times the file's, but this much is always allowed.
 */
const EXPANDED_LENGTH_ALWAYS_ALLOWED = 64 * 1024 * 1024;
const EXPANSION_FACTOR_MAX = 16;

/**
 * Records which document of the file first used a path. These records form a tree with the shape of the settings: after
 * {db: {port: 1}}, the root has a node `db`, whose child is `port`. Lists and values are leaves.
 */
interface PathOwner {
  readonly document: number;
  readonly line: number;
  /** By name. Undefined unless the path leads to a mapping. */
  readonly children: Map<string | number, PathOwner> | undefined;
}

/** The name under which a document that is itself a list is recorded, whatever the index of its item. */
const TOP_LEVEL_LIST = 0;

export class SettingsFlattener {
  /**
   * The line of the last entry. It never decreases, even if a YAML merge key has reordered the settings. Otherwise,
   * resuming a load with --from-line would skip entries.
   */
  private lastLine = 1;
  private expandedLength = 0;
  private readonly expandedLengthMax: number;
  /** The flattening rules that a note has already explained to the user. */
  private readonly explainedRules = new Set<string>();
  /** For each key, the line of its setting, and the lengths of the names in its path (see checkKeyCollision()). */
  private readonly originByKey = new Map<string, { readonly line: number; readonly nameLengths: string }>();
  private readonly topLevelOwners = new Map<string | number, PathOwner>();

  constructor(
    private readonly file: ParsedFile,
    private readonly encoding: Encoding,
    fileLength: number,
  ) {
    this.expandedLengthMax = Math.max(EXPANDED_LENGTH_ALWAYS_ALLOWED, EXPANSION_FACTOR_MAX * fileLength);
  }

  note(line: number, note: string): void {
    this.file.add({ line, note });
  }

  /**
   * @param document the number of its document, in a file that has several
   * @throws TextError when the setting conflicts with an earlier one, or exceeds the limit
   */
  add(setting: Setting, document?: number): void {
    const { path, text: value } = setting;
    const line = Math.max(this.lastLine, setting.line);
    this.lastLine = line;
    const key = path.join('/');
    this.expandedLength += key.length + (value?.length ?? 0);
    if (this.expandedLength > this.expandedLengthMax)
      throw new TextError(
        `its keys and values expand to more than ${Math.floor(this.expandedLengthMax / 2 ** 20)} MiB`,
        line,
      );
    if (document !== undefined) this.checkDocumentConflict(setting, document);
    if (value === null) {
      this.file.count(line);
      if (key !== '') this.note(line, `skipped ${shortened(key)}: it is null or empty`);
      return;
    }
    this.checkKeyCollision(key, setting);
    this.explain(key, path, line);
    this.file.add(readEntry({ key, value }, line, this.encoding, key));
  }

  /** Tells the user how paths become keys: one note for the first nested path, and one for the first list. */
  private explain(key: string, path: Path, line: number): void {
    const isInList = path.some((name) => typeof name === 'number');
    const rule = isInList ? 'list items are numbered' : 'nested names are joined with slashes';
    if ((!isInList && path.length === 1) || this.explainedRules.has(rule)) return;
    this.explainedRules.add(rule);
    this.note(line, `${rule}: ${shortened(path.join(' > '))} became the key ${shortened(key)}`);
  }

  /**
   * Rejects two different paths that give the same key, such as ['a', 'b/c'] and ['a/b', 'c']. The lengths of their
   * names tell them apart: '1,3' and '3,1'. Only one path without a slash can give a key, so it is recorded as ''.
   */
  private checkKeyCollision(key: string, { path, line }: Setting): void {
    const hasSlash = path.some((name) => typeof name === 'string' && name.includes('/'));
    const nameLengths = hasSlash ? path.map((name) => String(name).length).join() : '';
    const earlier = this.originByKey.get(key);
    if (earlier !== undefined && earlier.nameLengths !== nameLengths)
      throw new TextError(
        `this setting and another one in line ${earlier.line} would both become the key ${shortened(key)}; rename one of them`,
        line,
      );
    this.originByKey.set(key, { line, nameLengths });
  }

  /**
   * Rejects a setting whose value or list another document of the file has already set. Documents may share a mapping:
   * one may set `db/host`, and another `db/port`. They may not share a list: `hosts: [a, b]` followed by `hosts: [c]`
   * would overwrite only `hosts/0`, and leave [c, b], which neither document says.
   */
  private checkDocumentConflict({ path, line }: Setting, document: number): void {
    // Descend through the mappings of the path. The first value or list must belong to this document.
    let owners = this.topLevelOwners;
    for (const [index, name] of path.entries()) {
      const isMapping = typeof name === 'string' && typeof path[index + 1] === 'string';
      // The descent stops at a nested list, so a number here is an index of a top-level list.
      const ownedName = typeof name === 'number' ? TOP_LEVEL_LIST : name;
      const owner = owners.get(ownedName) ?? { document, line, children: isMapping ? new Map() : undefined };
      owners.set(ownedName, owner);
      if (isMapping && owner.children !== undefined) {
        owners = owner.children;
        continue;
      }
      if (owner.document === document) return;
      const what =
        ownedName === TOP_LEVEL_LIST ? 'are lists' : `set ${shortened(path.slice(0, index + 1).join('/'))}`;
      throw new TextError(
        `the file has several documents, and both this one and the one at line ${owner.line} ${what}; load each document by itself, with its own --under`,
        line,
      );
    }
  }
}
