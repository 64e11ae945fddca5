/**
 * Parses INI files for `kvctl load`. `port = 80` under `[web]` becomes the key `web/port`. The common syntax is
 * [section], NAME = value and NAME: value. INI dialects disagree on everything else, so whenever the parser has to
 * choose an interpretation, it adds a note, which is shown to the user. The `ini` library is not used because it treats
 * `host: a` as a name, truncates values at any ; or #, and has no line numbers. No I/O.
 */
import { TextError } from '@kvd/store-protocol';
import { type LineNote, linesOf, shortened } from './entry.js';
import type { SettingsFlattener } from './settings.js';

const SECTION = /^\[([^[\]]+)\]\s*(?:[;#].*)?$/s;
/** A name without a value, such as MySQL's skip-networking. */
const VALUELESS_NAME = /^[\w.-]+$/;
const QUOTED = /^(?:"([^"]*)"|'([^']*)')\s*(?:[;#].*)?$/s;
/**
 * Matches double quotes inside a value, as in git's --format="%h ; %s". An inch mark, as in 5", does not open a quote.
 */
const QUOTED_PART = /(?<![\w\\])".*?(?<!\\)"/gs;
/**
 * Matches a comment after a value: ; or # after whitespace. At the start of a value, #fff is a color, not a comment.
 */
const COMMENT = /(?:(?:^|\s)(?:;|#\s)|\s#).*/s;
/** Matches the start of a setting, but not a version constraint such as bar==1.0. The group is the delimiter. */
const LIKE_SETTING = /^[\p{L}\w.-]+(?:\[\w*\])?\s*(=(?!=)|:(?=\s))/u;
/** Matches a name of several words, as Samba's `guest ok = yes`, but not a command such as `make CC=gcc`. */
const LIKE_SPACED_SETTING = /^\p{L}[\p{L}\w-]*(?: \p{L}[\p{L}\w-]*){1,7}\s+=(?:\s|$)/u;
/** The LIKE_ patterns see only this much of a line, because a word of millions of letters would overflow the stack. */
const LOOKAHEAD_LENGTH = 8_192;

/** A setting that more deeply indented lines may still continue. */
interface OpenSetting {
  readonly line: number;
  readonly indent: number;
  readonly path: readonly string[];
  /** `=` or `:`. Undefined for a name without a value. */
  readonly delimiter: string | undefined;
  /** The lines of the value so far. The first line still has its quotes, but its comment is removed. */
  readonly rows: string[];
  readonly notes: LineNote[];
}

/**
 * Adds each setting (a name with its value) of `text` to `settings`, which turns it into a key.
 * @throws TextError for a line that is neither a section, a setting, a continuation nor a comment
 */
export function readIni(text: string, settings: SettingsFlattener): void {
  let section: readonly string[] = [];
  let openSetting: OpenSetting | undefined;
  let blankLineCount = 0;
  for (const [line, rawLine] of linesOf(text)) {
    const content = rawLine.trim();
    if (content === '') blankLineCount++;
    if (/^([;#]|$)/.test(content)) continue;
    const indent = rawLine.search(/\S/);
    // The setting that this line might continue: it has a value, and is indented less than this line.
    const continuable =
      openSetting?.delimiter !== undefined && indent > openSetting.indent ? openSetting : undefined;
    if (continuable !== undefined && isContinuation(content, continuable)) {
      // As in Python's configparser, blank lines inside a value belong to it, and those after it do not.
      continuable.rows.push('\n'.repeat(blankLineCount) + content);
      if (continuable.rows.length === 2)
        continuable.notes.push({
          line,
          note: `it is indented, so it continues the value of ${nameOf(continuable)}`,
        });
    } else {
      if (openSetting !== undefined) emitSetting(openSetting, settings);
      if (continuable !== undefined)
        settings.note(
          line,
          `it is indented, but does not continue the value of ${nameOf(continuable)}; for that, begin the value on a line of its own`,
        );
      const header = readSection(content);
      section = header ?? section;
      openSetting = header === undefined ? readSetting(content, line, indent, section) : undefined;
    }
    blankLineCount = 0;
  }
  if (openSetting !== undefined) emitSetting(openSetting, settings);
}

/**
 * Python treats every indented line as a continuation, while git, MySQL and PHP ignore indentation. An indented line is
 * therefore independent only if it looks like a setting or a section, and the value above it looks complete.
 */
function isContinuation(content: string, { rows, delimiter }: OpenSetting): boolean {
  const [firstValueLine = ''] = rows;
  // A value that already spans lines, or that has not begun yet, is not complete.
  if (rows.length > 1 || firstValueLine === '') return true;
  if (SECTION.test(content)) return false;
  const start = content.slice(0, LOOKAHEAD_LENGTH);
  const ownDelimiter = LIKE_SPACED_SETTING.test(start) ? '=' : LIKE_SETTING.exec(start)?.[1];
  // Even a line that looks like a setting is a continuation in two cases. Either the value above is itself an
  // assignment, as in tox's `setenv = A=1`, or the line has a colon where the setting above has `=`, which suggests
  // prose.
  const isAssignment = LIKE_SETTING.test(firstValueLine.slice(0, LOOKAHEAD_LENGTH));
  return ownDelimiter === undefined || isAssignment || (ownDelimiter === ':' && delimiter === '=');
}

/** Returns the path of a section header, or undefined for other lines. Git's [remote "origin"] has two path parts. */
function readSection(content: string): string[] | undefined {
  const name = SECTION.exec(content)?.[1]?.trim();
  if (!name) return undefined;
  const quoteAt = name.search(/\s"/);
  if (quoteAt < 0 || quoteAt + 2 === name.length || !name.endsWith('"')) return [name];
  return [name.slice(0, quoteAt).trim(), name.slice(quoteAt + 2, -1)].filter(Boolean);
}

function readSetting(content: string, line: number, indent: number, section: readonly string[]): OpenSetting {
  const delimiterAt = content.search(/[=:]/);
  const isValueless = section.length > 0 && VALUELESS_NAME.test(content);
  if (!isValueless && (delimiterAt <= 0 || content.startsWith('[')))
    throw new TextError('not [section], NAME = value or NAME: value', line);
  const name = isValueless ? content : content.slice(0, delimiterAt).trim();
  const rawValue = isValueless ? '' : content.slice(delimiterAt + 1).trim();
  const notes: LineNote[] = [];
  if (isValueless) notes.push({ line, note: `${shortened(name)} has no value, and is stored empty` });
  const value = withoutComment(rawValue, line, notes);
  if (value.endsWith('\\'))
    notes.push({ line, note: 'the backslash at its end is stored; only indentation continues a value' });
  return { line, indent, path: [...section, name], delimiter: content[delimiterAt], rows: [value], notes };
}

function withoutComment(rawValue: string, line: number, notes: LineNote[]): string {
  if (QUOTED.test(rawValue)) return rawValue.slice(0, rawValue.indexOf(rawValue.charAt(0), 1) + 1);
  // Mask the quoted parts, keeping their length, so that a ; or # inside quotes is not taken for a comment.
  const comment = COMMENT.exec(rawValue.replace(QUOTED_PART, (part) => '"'.repeat(part.length)));
  if (comment === null) return rawValue;
  const shown = shortened(rawValue.slice(comment.index).trim());
  notes.push({ line, note: `ignored the comment '${shown}'; in quotes it is part of the value` });
  return rawValue.slice(0, comment.index).trim();
}

/** Emits a complete setting and its notes, in line order. A single-line value loses its surrounding quotes. */
function emitSetting({ line, path, rows, notes }: OpenSetting, settings: SettingsFlattener): void {
  const text = rows.join('\n').trimStart();
  const quoted = rows.length === 1 ? QUOTED.exec(text) : null;
  for (const lineNote of notes) if (lineNote.line === line) settings.note(line, lineNote.note);
  settings.add({ line, path, text: quoted?.[1] ?? quoted?.[2] ?? text });
  for (const lineNote of notes) if (lineNote.line > line) settings.note(lineNote.line, lineNote.note);
}

function nameOf({ path }: OpenSetting): string {
  return shortened(path.map(shortened).join('/'));
}
