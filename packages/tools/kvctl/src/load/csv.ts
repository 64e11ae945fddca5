/**
 * Parses a CSV or TSV file, as spreadsheets save it, for `kvctl load`. The separator is detected, the header row may
 * follow a title, and empty rows are skipped. The columns are key and value, or keyBase64 and valueBase64 for binary
 * data. An optional column lease marks keys that had a lease, and expiresMs says when a key expires. Other columns are
 * ignored. Whitespace is part of a key or value, except around quotes. No I/O.
 */
import { countLineEndings, TextError } from '@kvd/store-protocol';
import type { InfoField } from 'csv-parse';
import { CsvError, parse } from 'csv-parse/sync';
import type { Encoding } from '../io/bytes.js';
import { type LineNote, type LoadItem, readEntry } from './entry.js';
import type { ParsedFile } from './parsed-file.js';

/** The header must be in the first lines. */
const HEADER_LINES_MAX = 50;
/** As many as a spreadsheet has. */
const COLUMNS_MAX = 16_384;
const [CR, LF] = [13, 10];
const FIELDS = ['key', 'keyBase64', 'value', 'valueBase64', 'lease', 'expiresMs'] as const;
/** Matches a long number that a spreadsheet has converted to scientific notation, losing digits. */
const SCIENTIFIC_NOTATION = /^-?\d([.,]\d+)?E[+]?\d+$/;

interface Header {
  /** Its line, counted from 1. */
  readonly line: number;
  /** The index in the text at which the header row begins. */
  readonly offset: number;
  readonly separator: string;
}

/** The first line with a column for keys and one for values. Undefined when there is none. */
function findHeader(text: string, separators = ['\t', ';', ',', '|']): Header | undefined {
  let offset = 0;
  // The split result alternates between rows and line endings.
  for (const [index, row] of text.split(/(\r\n?|\n)/, 2 * HEADER_LINES_MAX).entries()) {
    const separator = separators.find((candidate) => {
      const names = row.split(candidate, COLUMNS_MAX).map(columnNameOf);
      return (
        names.some((name) => /^key(base64)?$/.test(name)) &&
        names.some((name) => /^value(base64)?$/.test(name))
      );
    });
    if (separator !== undefined) return { line: index / 2 + 1, offset, separator };
    offset += row.length;
  }
  return undefined;
}

/** @throws TextError */
export function readTable(text: string, file: ParsedFile, encoding: Encoding, separators?: string[]): void {
  const header = findHeader(text, separators);
  if (header === undefined)
    throw new TextError('no header: there must be a row that names the columns key and value');
  for (const note of noteOnTitle(text.slice(0, header.offset))) file.add(note);
  let columns: Columns | undefined;
  // If the header has spaces around its names, spaces in the rows may also be only for alignment. One note says so.
  let mayBeAligned = false;
  splitRows(text, header, (row) => {
    if (columns === undefined) {
      columns = readHeader(row, file);
      mayBeAligned = row.cells.some(({ hasOuterSpaces }) => hasOuterSpaces);
      return;
    }
    const note = mayBeAligned ? noteOnSpaces(row, columns) : undefined;
    if (note !== undefined) {
      file.add(note);
      mayBeAligned = false;
    }
    const items = readRow(row, columns, header.separator, encoding);
    if (items.length === 0) file.count(row.line);
    for (const item of items) file.add(item);
  });
}

function readHeader({ line, cells }: Row, file: ParsedFile): Columns {
  const names = cells.map((cell) => cell.text.trim());
  const columns = names.map((name) => FIELDS.find((field) => field.toLowerCase() === columnNameOf(name)));
  const duplicate = FIELDS.find((name) => columns.indexOf(name) !== columns.lastIndexOf(name));
  if (duplicate !== undefined) throw new TextError(`two columns are called ${duplicate}`, line);
  const ignoredNames = names.filter((name, index) => columns[index] === undefined && name !== '');
  if (ignoredNames.length > 0) file.add({ line, note: `ignored other columns: ${ignoredNames.join(', ')}` });
  return columns;
}

/** Warns that the text above the header is ignored, and quotes its first line that has more than separators. */
function noteOnTitle(textAboveHeader: string): LineNote[] {
  const lines = textAboveHeader.split(/\r\n?|\n/).slice(0, -1);
  // Excel's `sep=;` line, which names the separator, is no title.
  const titleIndex = lines.findIndex((row) => /[^\s,;|"]/.test(row) && !row.startsWith('sep='));
  if (titleIndex < 0) return [];
  return [{ line: titleIndex + 1, note: `ignored the text above the header: ${lines[titleIndex]}` }];
}

/** The field of each column, or undefined for an ignored column. */
type Columns = readonly (string | undefined)[];

interface Row {
  /** The line where it begins, counted from 1. */
  readonly line: number;
  readonly cells: readonly Cell[];
}

interface Cell {
  readonly text: string;
  /** True if the cell is empty or contains only unquoted whitespace. */
  readonly isBlank: boolean;
  /** True when the text begins or ends with blanks that are not in quotes. */
  readonly hasOuterSpaces: boolean;
}

/** The length of the separator or line ending at `offset`: 2 for CRLF, otherwise 1. */
function delimiterLengthAt(bytes: Buffer, offset: number): number {
  return bytes[offset] === CR && bytes[offset + 1] === LF ? 2 : 1;
}

/**
 * Calls `onRow` for each row from the header on. csv-parse finds the cells, and calls onCell() for each and
 * onRowEnd() after each row. These callbacks build the rows, and track each cell's offset and each row's line number.
 */
function splitRows(text: string, { line, offset, separator }: Header, onRow: (row: Row) => void): void {
  const bytes = Buffer.from(text.slice(offset));
  let cells: Cell[] = [];
  // The offset in `bytes` at which the next cell begins.
  let cellStart = 0;
  // The line where the next row begins.
  let nextRowLine = line;
  // csv-parse is set to skip empty lines, which is much faster than reading them as rows. It reports only their
  // running total. skipEmptyLines() advances `cellStart` and `nextRowLine` past the empty lines that are new since its
  // last call.
  let skippedLineCount = 0;
  const skipEmptyLines = (emptyLinesSoFar: number): void => {
    for (; skippedLineCount < emptyLinesSoFar; skippedLineCount++, nextRowLine++) {
      while (cellStart < bytes.length && bytes[cellStart] !== CR && bytes[cellStart] !== LF) cellStart++;
      cellStart += delimiterLengthAt(bytes, cellStart);
    }
  };
  // csv-parse trims either all cells or none, but only whitespace around quotes should go. So let it trim all, and
  // reread each unquoted cell from `bytes` to recover its whitespace.
  const onCell = (trimmed: string, { bytes: cellEnd, quoting: isQuoted, empty_lines }: InfoField): string => {
    skipEmptyLines(empty_lines);
    if (cells.length === COLUMNS_MAX)
      throw new TextError(`it has more than ${COLUMNS_MAX} columns`, nextRowLine);
    const cell = isQuoted ? trimmed : bytes.toString('utf8', cellStart, cellEnd);
    cellStart = cellEnd + delimiterLengthAt(bytes, cellEnd);
    cells.push({ text: cell, isBlank: trimmed === '', hasOuterSpaces: cell !== trimmed });
    return trimmed;
  };
  // Returning null keeps csv-parse from collecting the row. Quoted cells may span several lines.
  const onRowEnd = (): null => {
    onRow({ line: nextRowLine, cells });
    nextRowLine += 1 + cells.reduce((sum, cell) => sum + countLineEndings(cell.text), 0);
    cells = [];
    return null;
  };
  // csv-parse creates an Error for every short row. Their stack traces would take most of the time.
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 0;
  try {
    parse(bytes, {
      delimiter: separator,
      record_delimiter: ['\r\n', '\n', '\r'],
      trim: true,
      skip_empty_lines: true,
      cast: onCell,
      relax_quotes: true,
      relax_column_count: true,
      on_record: onRowEnd,
    });
  } catch (error) {
    if (!(error instanceof CsvError)) throw error;
    skipEmptyLines(Number(error['empty_lines']));
    const problem =
      'a quote is not closed, or something follows it; a value with " in it is written "say ""hi"""';
    throw new TextError(problem, nextRowLine);
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
}

/** Warns if the key or value will be stored with leading or trailing spaces. */
function noteOnSpaces({ line, cells }: Row, columns: Columns): LineNote | undefined {
  const cell = cells.find(
    ({ hasOuterSpaces, isBlank }, index) =>
      hasOuterSpaces && !isBlank && /^(key|value)$/.test(columns[index] ?? ''),
  );
  return (
    cell && {
      line,
      note: `the spaces in '${cell.text}' are also stored: spaces are ignored only around quotes`,
    }
  );
}

function readRow({ line, cells }: Row, columns: Columns, separator: string, encoding: Encoding): LoadItem[] {
  // The number of cells, not counting blank ones at the end.
  const filledCellCount = cells.findLastIndex(({ isBlank }) => !isBlank) + 1;
  if (filledCellCount === 0) return [];
  if (filledCellCount > columns.length)
    return [
      {
        line,
        problem: `${cells.length} cells, and the header has ${columns.length}: a value with ${separator} in it needs quotes`,
      },
    ];
  const fields: Record<string, string> = {};
  for (const [index, { text, isBlank }] of cells.entries()) {
    const name = columns[index];
    // A blank key or lease cell counts as absent. A blank value cell is kept, because a value may be empty.
    if (name !== undefined && (!isBlank || name.startsWith('value'))) fields[name] = text;
  }
  const { value, valueBase64 } = fields;
  // With both value columns, use valueBase64 unless it is blank.
  if (value !== undefined && valueBase64 !== undefined)
    delete fields[valueBase64.trim() === '' ? 'valueBase64' : 'value'];
  const entry = readEntry(fields, line, encoding);
  const trimmedValue = fields['value']?.trim() ?? '';
  if (!SCIENTIFIC_NOTATION.test(trimmedValue)) return [entry];
  return [entry, { line, note: `${trimmedValue} looks like a number that a spreadsheet has shortened` }];
}

/** Normalizes a header cell to a column name: without spaces and quotes around it, in lower case. */
function columnNameOf(cell: string): string {
  return cell
    .trim()
    .replace(/^"(.*)"$/, '$1')
    .trim()
    .toLowerCase();
}
