/** Reads the settings of a YAML file. Its failsafe schema takes every value as text: 007 and `no` stay. Pure. */
import { TextError } from '@kvd/protocol';
import { LineCounter, parseAllDocuments, type Scalar, visit } from 'yaml';
import { reasonOf } from '../errors.js';
import type { LineNote, Path, Setting } from './entry.js';

const NULL = /^(~|null|Null|NULL)$/;
/** Aliases may lead in a circle, or make millions of settings of a few lines. */
const DEPTH_MAX = 100;
const ALIASES_MAX = 10_000;

/** A document with aliases and merges resolved, and with a line beside each value. */
type Tree = Map<string, Tree> | Tree[] | Omit<Setting, 'path'> | null;

/** @throws TextError when the text is not YAML */
export function* readYaml(text: string): Generator<Setting | LineNote> {
  const lineCounter = new LineCounter();
  const lineAt = (offset = 0): number => lineCounter.linePos(offset).line;
  // The library's own search for names that are there twice takes quadratic time.
  const options = {
    schema: 'failsafe',
    merge: true,
    stringKeys: true,
    uniqueKeys: false,
    prettyErrors: false,
    lineCounter,
  };
  for (const document of parseAllDocuments(text, options)) {
    const [wrong] = document.errors;
    if (wrong !== undefined) throw new TextError(`not YAML: ${wrong.message}`, lineAt(wrong.pos[0]));
    for (const { message, pos } of document.warnings)
      yield { line: lineAt(pos[0]), note: `passed over: ${message}` };
    visit(document, {
      Map(_, { items }) {
        const names = new Set<string>();
        for (const { key } of items) {
          const { value: name, range } = key as Scalar<string>;
          if (names.has(name)) throw new TextError(`not YAML: ${name} is there twice`, lineAt(range?.[0]));
          if (name !== '<<') names.add(name);
        }
      },
      Scalar(place, node) {
        const isNull = node.type === 'PLAIN' && node.tag === undefined && NULL.test(String(node.value));
        if (place !== 'key') node.value = { line: lineAt(node.range?.[0]), text: isNull ? null : node.value };
      },
    });
    try {
      yield* settingsOf(document.toJS({ mapAsMap: true, maxAliasCount: ALIASES_MAX }) as Tree, []);
    } catch (error) {
      throw new TextError(`no settings in YAML: ${reasonOf(error)}`, lineAt(document.range[0]));
    }
  }
}

function* settingsOf(tree: Tree, path: Path): Generator<Setting> {
  if (path.length > DEPTH_MAX) throw new Error(`more than ${DEPTH_MAX} levels`);
  if (tree !== null && 'text' in tree) {
    if (path.length > 0) yield { ...tree, path };
    else if (tree.text) throw new Error('a value without a name');
    return;
  }
  const children = [...(tree?.entries() ?? [])];
  // It is told with the line of the setting before it.
  if (children.length === 0) yield { line: 1, path, text: null };
  for (const [name, child] of children) yield* settingsOf(child, [...path, name]);
}
