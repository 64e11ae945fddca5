/**
 * Parses YAML for `kvctl load`, and adds each leaf value with its path to a SettingsFlattener, which makes keys such as
 * `db/port`. js-yaml resolves aliases (*a) and merge keys (<<). Its values have no positions, so the lines are taken
 * from the events of its parser. A "name" is a YAML mapping key. No I/O.
 */
import { countLineEndings, TextError } from '@kvd/store-protocol';
import {
  constructFromEvents,
  defineScalarTag,
  type Event,
  EVENT_ID,
  FAILSAFE_SCHEMA,
  getScalarValue,
  mergeTag,
  NOT_RESOLVED,
  nullCoreTag,
  parseEvents,
  realMapTag,
  SCALAR_STYLE,
  seqTag,
  strTag,
  YAMLException,
} from 'js-yaml';
import { shortened, tooMany } from './entry.js';
import { DEPTH_MAX, type Path, type SettingsFlattener, TOO_DEEP } from './settings.js';
import { parseWithOutdentedBrackets } from './yaml-brackets.js';

/** Every value but the first follows an indicator. Their number bounds the parser's memory before it runs. */
const INDICATORS_MAX = 1_000_000;
/** How many names all merge keys together may copy. */
const MERGED_NAMES_MAX = 1_000_000;
/** Ignoring a standard tag needs no note for the user, because the tagged text is the value. */
const STANDARD_TAG = /^!(!(str|int|float|bool|null|timestamp|map|seq|merge))?$/;

const NAME_IS_NO_TEXT =
  'a mapping or list is used as a name, and only text can become a key; a {{placeholder}} needs quotes';

/** A null keeps its spelling, because `null` may be a name. */
class Null {
  constructor(readonly text: string) {}
}

type Value = string | Null | Value[] | Map<Value, Value>;

/** Every scalar but null is text, so that 007 and `no` stay as they are. Any other tag is ignored. */
const SCHEMA = FAILSAFE_SCHEMA.withTags(
  mergeTag,
  realMapTag,
  defineScalarTag(nullCoreTag.tagName, {
    implicit: true,
    implicitFirstChars: nullCoreTag.implicitFirstChars,
    resolve: (text, isTagged) =>
      isTagged || /^(~|null|Null|NULL|)$/.test(text) ? new Null(text) : NOT_RESOLVED,
    identify: () => false,
  }),
  [strTag, seqTag, realMapTag].map((tag) => ({ ...tag, tagName: '', matchByTagPrefix: true })),
);

/** Where a value is written. What an alias or a merge key repeats has no place of its own. */
interface Place {
  readonly line: number;
  /** By name in a mapping, and by index in a list. */
  readonly children: ReadonlyMap<string | number, Place> | undefined;
}

/** @throws TextError when the text is not YAML, or cannot be stored as keys and values */
export function readYaml(given: string, settings: SettingsFlattener): void {
  const { text, events, documents } = parse(given);
  const places = new PlaceFinder(text, events, settings).documents();

  function addLeaves(
    value: Value,
    { line, children }: Place,
    path: Path,
    document: number | undefined,
  ): void {
    // This also ends an alias inside the value that it refers to.
    if (path.length > DEPTH_MAX) throw new TextError(TOO_DEEP, line);
    if (typeof value === 'string') return settings.add({ line, path, text: value }, document);
    if (isEmpty(value)) return settings.add({ line, path, text: null }, document);
    const repeated: Place = { line, children: undefined };
    for (const [key, child] of (value as Value[] | Map<Value, Value>).entries()) {
      const name = key instanceof Null ? key.text : key;
      if (typeof name === 'object') throw new TextError(NAME_IS_NO_TEXT, line);
      addLeaves(child, children?.get(name) ?? repeated, [...path, name], document);
    }
  }
  for (const [index, value] of documents.entries()) {
    const place = places[index] as Place;
    if (typeof value === 'string')
      throw new TextError('the YAML document is a value without a name; write NAME: value', place.line);
    if (!(value instanceof Null)) addLeaves(value, place, [], documents.length > 1 ? index : undefined);
  }
}

function isEmpty(value: Exclude<Value, string>): boolean {
  return value instanceof Null || (Array.isArray(value) ? value.length : value.size) === 0;
}

function parse(text: string): { text: string; events: Event[]; documents: Value[] } {
  const indicator = /[,[{]|[-?:](?!\S)|^\.\.\./gm;
  for (let count = 1; indicator.test(text); count++)
    if (count > INDICATORS_MAX)
      throw new TextError(
        tooMany(INDICATORS_MAX, 'indicators of YAML, such as commas and colons'),
        1 + countLineEndings(text.slice(0, indicator.lastIndex)),
      );
  try {
    // The library also counts the document and the scalar.
    const parsed = parseWithOutdentedBrackets(text, (source) =>
      parseEvents(source, { maxDepth: DEPTH_MAX + 2 }),
    );
    const options = { source: parsed.text, schema: SCHEMA, maxTotalMergeKeys: MERGED_NAMES_MAX };
    return { ...parsed, documents: constructFromEvents(parsed.events, options) as Value[] };
  } catch (error) {
    if (!(error instanceof YAMLException)) throw error;
    throw new TextError(`not YAML: ${error.reason}`, 1 + (error.mark?.line ?? 0));
  }
}

/** Follows the parser's events to find the line of each value. It also reports what the library ignores silently. */
class PlaceFinder {
  private nextEvent = 0;
  private offset = 0;
  private line = 1;

  constructor(
    private readonly text: string,
    private readonly events: readonly Event[],
    private readonly settings: SettingsFlattener,
  ) {}

  documents(): Place[] {
    const places: Place[] = [];
    // A document is an opening event, one node, and a closing event.
    for (; this.nextEvent++ < this.events.length; this.nextEvent++) places.push(this.node());
    return places;
  }

  private node(): Place {
    const event = this.events[this.nextEvent++] as Event;
    const line = this.lineOf(event);
    const tag = 'tagStart' in event ? this.text.slice(event.tagStart, event.tagEnd) : '';
    if (tag !== '' && !STANDARD_TAG.test(tag))
      this.settings.note(line, `ignored the tag ${shortened(tag)}: its value is stored as it is written`);
    if (event.type !== EVENT_ID.SEQUENCE && event.type !== EVENT_ID.MAPPING)
      return { line, children: undefined };
    const children = new Map<string | number, Place>();
    while (this.events[this.nextEvent]?.type !== EVENT_ID.POP) {
      if (event.type === EVENT_ID.SEQUENCE) children.set(children.size, this.node());
      else this.addPair(children);
    }
    this.nextEvent++;
    return { line, children };
  }

  private addPair(places: Map<string | number, Place>): void {
    const key = this.events[this.nextEvent] as Event;
    const { line, children: partsOfName } = this.node();
    if (partsOfName !== undefined) throw new TextError(NAME_IS_NO_TEXT, line);
    const { children } = this.node();
    if (key.type !== EVENT_ID.SCALAR) return;
    const name = getScalarValue(this.text, key);
    if (places.has(name)) {
      // The library lets the first of two merge keys win, and other parsers the last.
      const isMergeKey = name === '<<' && key.style === SCALAR_STYLE.PLAIN;
      const advice = isMergeKey ? '; write <<: [*first, *second], where the first one wins' : '';
      throw new TextError(`not YAML: ${shortened(name) || 'the empty name'} is defined twice${advice}`, line);
    }
    places.set(name, { line, children });
  }

  /** Events come in the order of the text. An empty scalar has no offset, and gets the line of the event before it. */
  private lineOf(event: Event): number {
    const start =
      'start' in event
        ? event.start
        : 'valueStart' in event
          ? event.valueStart
          : 'anchorStart' in event
            ? event.anchorStart
            : -1;
    for (; this.offset < start; this.offset++) if (this.text[this.offset] === '\n') this.line++;
    return this.line;
  }
}
