/**
 * Parses YAML for `kvctl load`, and adds each leaf value with its path to a SettingsFlattener, which makes keys such as
 * `db/port` and collects notes for the user. A "name" is a YAML mapping key. Aliases (*a) and merge keys (<<) are
 * resolved here and not by the library, which takes quadratic time for them and limits their number instead of what
 * they expand to. No I/O.
 */
import { TextError, UNUSUAL_SPACE } from '@kvd/protocol';
import {
  type Alias,
  isAlias,
  isMap,
  isScalar,
  type ParsedNode,
  type Scalar,
  type YAMLMap,
  type YAMLSeq,
} from 'yaml';
import { shortened } from './entry.js';
import { edgeSpace, spaceProblem } from './paste-errors.js';
import { DEPTH_MAX, type Path, type SettingsFlattener, TOO_DEEP } from './settings.js';
import { YamlSyntax } from './yaml-syntax.js';

const NULL_SPELLING = /^(~|null|Null|NULL|)$/;
const TAG_PREFIX = 'tag:yaml.org,2002:';
/** The standard tags. Ignoring them needs no note for the user, because the tagged text is the value. */
const STANDARD_TAG = /^(!|tag:yaml\.org,2002:(str|int|float|bool|null|timestamp|map|seq|merge))$/;
/** How many values aliases and merge keys may repeat, in addition to one for every ten characters of the file. */
const REPEATED_MAX = 200_000;
/**
 * Matches an unusual space (such as a pasted no-break space) where YAML needs an ordinary one: as indentation, or after
 * the - or : that begins a line.
 */
const HIDDEN_SYNTAX = new RegExp(`^(?:-|[^\\s:]+:)?(${UNUSUAL_SPACE.source})`);
const SPACE_AFTER_COLON = new RegExp(`:(${UNUSUAL_SPACE.source})`);
/** Matches a # after an unusual space: it looks like a comment, but YAML reads it as part of the value. */
const HIDDEN_COMMENT = new RegExp(`(${UNUSUAL_SPACE.source})#`);

/** A resolved node. Aliases share it. `size` counts it and everything below it, with aliases expanded. */
type Value =
  | { readonly type: 'scalar'; readonly size: 1; readonly text: string; readonly isNull: boolean }
  | { readonly type: 'mapping' | 'list'; readonly size: number; readonly children: Children };

/** An item of a list or a value of a mapping, with the line on which it is written. */
interface Child {
  readonly line: number;
  readonly value: Value;
}

/** By name in a mapping, and by index in a list. */
type Children = Map<string | number, Child>;

const NULL_VALUE: Value = { type: 'scalar', size: 1, text: '', isNull: true };

/** @throws TextError when the text is not YAML, or cannot be stored as keys and values */
export function readYaml(text: string, settings: SettingsFlattener): void {
  const syntax = new YamlSyntax(text);
  const resolver = new Resolver(syntax, settings);
  const roots: Child[] = [];
  for (const { contents, warnings, range } of syntax.documents()) {
    // An unknown tag gets its note in Resolver.resolve().
    for (const { code, message, pos } of warnings)
      if (code !== 'TAG_RESOLVE_FAILED')
        settings.note(syntax.lineAt(pos[0]), `ignored: ${shortened(message)}`);
    const line = syntax.lineAt(contents?.range[0] ?? range[0]);
    const value = resolver.resolveDocument(contents);
    if (value.type !== 'scalar') roots.push({ line, value });
    else if (!value.isNull)
      throw new TextError('the YAML document is a value without a name; write NAME: value', line);
  }

  /** Adds every leaf below a value. `document` is the index of its YAML document, if the file has several. */
  function addLeaves({ line, value }: Child, path: Path, document: number | undefined): void {
    if (path.length > DEPTH_MAX) throw new TextError(TOO_DEEP, line);
    if (value.type === 'scalar')
      settings.add({ line, path, text: value.isNull ? null : value.text }, document);
    else if (value.children.size === 0) settings.add({ line, path, text: null }, document);
    // Values repeated by an alias get the line of the alias.
    else
      for (const [name, child] of value.children)
        addLeaves({ line: Math.max(line, child.line), value: child.value }, [...path, name], document);
  }
  for (const [index, root] of roots.entries()) addLeaves(root, [], roots.length > 1 ? index : undefined);
}

/** Turns syntax trees into values, in time that is linear in the size of the file. */
class Resolver {
  /** The value of each anchor (&a). Null while the anchored node is being resolved, which detects cycles. */
  private readonly anchors = new Map<string, Value | null>();
  private repeatedValueCount = 0;

  constructor(
    private readonly syntax: YamlSyntax,
    private readonly settings: SettingsFlattener,
  ) {}

  resolveDocument(contents: ParsedNode | null): Value {
    this.anchors.clear();
    return this.resolve(contents);
  }

  private resolve(node: ParsedNode | null): Value {
    if (node === null) return NULL_VALUE;
    if (isAlias(node)) return this.resolveAlias(node);
    const { anchor, tag } = node;
    if (tag !== undefined && !STANDARD_TAG.test(tag))
      this.settings.note(
        this.lineOf(node),
        `ignored the tag ${shortened(tag.replace(TAG_PREFIX, '!!'))}: its value is stored as it is written`,
      );
    if (anchor !== undefined) this.anchors.set(anchor, null);
    const value = isScalar(node)
      ? this.resolveScalar(node)
      : isMap(node)
        ? this.resolveMapping(node)
        : this.resolveList(node);
    // A node inside this one may have redefined the anchor, and the later definition counts.
    if (anchor !== undefined && this.anchors.get(anchor) === null) this.anchors.set(anchor, value);
    return value;
  }

  private resolveAlias(node: Alias.Parsed): Value {
    const value = this.anchors.get(node.source);
    const alias = `the alias *${shortened(node.source)}`;
    if (value === undefined)
      throw this.error(node, `not YAML: ${alias} has no anchor before it in its document`);
    if (value === null)
      throw this.error(node, `${alias} is inside the value that it refers to, which would nest without end`);
    this.countRepeatedValues(value.size, node);
    return value;
  }

  /** Counts the values that an alias repeats, and throws above the limit (the "billion laughs" attack). */
  private countRepeatedValues(count: number, node: ParsedNode): void {
    const limit = REPEATED_MAX + Math.floor(this.syntax.text.length / 10);
    this.repeatedValueCount += count;
    if (this.repeatedValueCount > limit)
      throw this.error(node, `its aliases and merge keys expand to more than ${limit} values`);
  }

  private resolveScalar(node: Scalar.Parsed): Value {
    const text = node.source;
    // YAML calls an unquoted scalar "plain".
    const isPlain = node.type === 'PLAIN';
    if (isPlain && UNUSUAL_SPACE.test(text)) this.checkSpaces(node);
    const isNull =
      node.tag === undefined ? isPlain && NULL_SPELLING.test(text) : node.tag === `${TAG_PREFIX}null`;
    return { type: 'scalar', size: 1, text, isNull };
  }

  /**
   * Throws if an unusual space stands where YAML needs an ordinary one. YAML treats a no-break space as a letter, so
   * with one after the colon, `port: 80` would silently become a single text instead of a name and a value.
   */
  private checkSpaces(node: Scalar.Parsed): void {
    const { text } = this.syntax;
    const [start, end] = node.range;
    const scalarBeginsLine = beginsLine(text, start);
    for (const [index, row] of text.slice(start, end).split('\n').entries()) {
      const content = row.replace(/^[ \t]+/, '');
      const beginsWithUnusualSpace = edgeSpace(content.slice(0, 1)) !== undefined;
      // Whether this row starts where YAML could have expected indentation, a dash or a name.
      const isStructural = scalarBeginsLine || index > 0 || beginsWithUnusualSpace;
      const hiddenSyntax = isStructural ? HIDDEN_SYNTAX.exec(content) : null;
      const [, space] = hiddenSyntax ?? HIDDEN_COMMENT.exec(content) ?? [];
      if (space !== undefined)
        throw new TextError(`${spaceProblem(space)}, or put the text in quotes`, this.lineOf(node) + index);
    }
  }

  private resolveList(node: YAMLSeq.Parsed): Value {
    const children: Children = new Map();
    for (const item of node.items)
      children.set(children.size, { line: this.lineOf(item), value: this.resolve(item) });
    return collection('list', children);
  }

  private resolveMapping(node: YAMLMap.Parsed): Value {
    const children: Children = new Map();
    const ownNames = new Set<string | number>();
    /** Names that two merge keys of this mapping give different values. */
    const conflictingMergeKeys = new Map<string | number, ParsedNode>();
    for (const { key, value: valueNode } of node.items) {
      const name = this.resolveName(key);
      const line = this.lineOf(key);
      const value = this.resolve(valueNode);
      if (!isMergeKey(key)) {
        if (ownNames.has(name))
          throw this.error(key, `not YAML: ${shortened(name) || 'the empty name'} is defined twice`);
        ownNames.add(name);
        children.set(name, { line, value });
        continue;
      }
      for (const [mergedName, mergedValue] of this.valuesToMerge(value, key)) {
        const earlier = children.get(mergedName)?.value;
        if (earlier === undefined) children.set(mergedName, { line, value: mergedValue });
        else if (!isSame(earlier, mergedValue)) conflictingMergeKeys.set(mergedName, key);
      }
    }
    // Some parsers let the first << win, and others the last. So a conflict is an error, unless the mapping sets the
    // name itself.
    for (const [name, key] of conflictingMergeKeys)
      if (!ownNames.has(name))
        throw this.error(
          key,
          `two merge keys set ${shortened(String(name))}; write <<: [*first, *second], where the first one wins`,
        );
    return collection('mapping', children);
  }

  private resolveName(key: ParsedNode): string {
    const name = this.resolve(key);
    if (name.type !== 'scalar')
      throw this.error(
        key,
        `a ${name.type} is used as a name, and only text can become a key; a {{placeholder}} needs quotes`,
      );
    const isPlain = isScalar(key) && key.type === 'PLAIN';
    // In `{a: 1}`, an unusual space after the colon would turn all of `a: 1` into a name without a value.
    const space = isPlain ? (edgeSpace(name.text) ?? SPACE_AFTER_COLON.exec(name.text)?.[1]) : undefined;
    if (space !== undefined) throw this.error(key, `${spaceProblem(space)}, or put the name in quotes`);
    return name.text;
  }

  /** What one merge key brings in. In a list of mappings, the first one that has a name wins. */
  private valuesToMerge(value: Value, key: ParsedNode): Map<string | number, Value> {
    const sources = value.type === 'list' ? [...value.children.values()].map((item) => item.value) : [value];
    const values = new Map<string | number, Value>();
    for (const source of sources) {
      if (source.type !== 'mapping')
        throw this.error(key, 'the merge key << takes a mapping, or a list of mappings');
      for (const [name, child] of source.children) if (!values.has(name)) values.set(name, child.value);
    }
    return values;
  }

  private lineOf(node: ParsedNode): number {
    return this.syntax.lineAt(node.range[0]);
  }

  private error(node: ParsedNode, why: string): TextError {
    return new TextError(why, this.lineOf(node));
  }
}

/** True if only indentation and list dashes precede `offset` on its line. */
function beginsLine(text: string, offset: number): boolean {
  let prefixStart = offset;
  while (text[prefixStart - 1] === ' ' || text[prefixStart - 1] === '-') prefixStart--;
  return prefixStart === 0 || text[prefixStart - 1] === '\n';
}

function collection(type: 'mapping' | 'list', children: Children): Value {
  let size = 1;
  for (const { value } of children.values()) size += value.size;
  return { type, size, children };
}

function isMergeKey(key: ParsedNode): boolean {
  if (!isScalar(key) || key.source !== '<<') return false;
  return key.tag === undefined ? key.type === 'PLAIN' : key.tag === `${TAG_PREFIX}merge`;
}

function isSame(a: Value, b: Value): boolean {
  return (
    a === b || (a.type === 'scalar' && b.type === 'scalar' && a.text === b.text && a.isNull === b.isNull)
  );
}
