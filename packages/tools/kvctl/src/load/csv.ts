/**
 * Parses a CSV or TSV file, as spreadsheets save it, for `kvctl load`. The separator is detected, the header row may
 * follow a title, and empty rows are skipped. The columns are key and value, or keyBase64 and valueBase64 for binary
 * data. An optional column lease marks keys that had a lease, and expiresMs says when a key expires. Other columns are
 * ignored. Whitespace is part of a key or value, except around quotes.
 *
 * The result is a list of LoadItems, each with a line number: an entry to store, a `problem` (an error), or a `note` (a
 * warning for the user). No I/O.
 */
import type { InfoField } from 'csv-parse';
import { CsvError, parse } from 'csv-parse/sync';
import type { Encoding } from '../io/bytes.js';
import { lineEndsIn, type LineNote, type LoadItem, readEntry, typographicQuotes } from './entry.js';
import { noteOnEdgeSpace } from './paste-errors.js';

/** The header must be in the first lines. */
const HEADER_LINES_MAX = 50;
const [CR, LF] = [13, 10];
const FIELDS = ['key', 'keyBase64', 'value', 'valueBase64', 'lease', 'expiresMs'] as const;
/** Matches a long number that a spreadsheet has converted to scientific notation, losing digits. */
const SCIENTIFIC_NOTATION = /^-?\d([.,]\d+)?E[+]?\d+$/;

export interface Header {
  /** Its line, counted from 1. */
  readonly line: number;
  /** The index in the text at which the header row begins. */
  readonly offset: number;
  readonly separator: string;
}

/** The first line with a column for keys and one for values. Undefined when there is none. */
export function findHeader(text: string, separators = ['\t', ';', ',', '|']): Header | undefined {
  let offset = 0;
  // The split result alternates between rows and line endings.
  for (const [index, row] of text.split(/(\r\n?|\n)/, 2 * HEADER_LINES_MAX).entries()) {
    const separator = separators.find((candidate) => {
      const names = row.split(candidate).map(columnNameOf);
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

export function readTable(text: string, encoding: Encoding, separators?: string[]): LoadItem[] {
  const header = findHeader(text, separators);
  if (header === undefined)
    return [{ line: 1, problem: 'no header: there must be a row that names the columns key and value' }];
  const notes = noteOnTitle(text.slice(0, header.offset));
  const rows = splitRows(text, header);
  if (!Array.isArray(rows)) return [rows];
  const [headerRow, ...dataRows] = rows;
  const headerCells = headerRow?.cells ?? [];
  const { line, separator } = header;
  const names = headerCells.map((cell) => cell.text.trim());
  const columns = names.map((name) => FIELDS.find((field) => field.toLowerCase() === columnNameOf(name)));
  const duplicate = FIELDS.find((name) => columns.indexOf(name) !== columns.lastIndexOf(name));
  if (duplicate !== undefined) return [{ line, problem: `two columns are called ${duplicate}` }];
  const ignoredNames = names.filter((name, index) => columns[index] === undefined && name !== '');
  if (ignoredNames.length > 0)
    notes.push({ line, note: `ignored other columns: ${ignoredNames.join(', ')}` });
  // If the header has spaces around its names, spaces in the rows may also be only for alignment.
  if (headerCells.some(({ hasOuterSpaces }) => hasOuterSpaces))
    notes.push(...noteOnSpaces(dataRows, columns));
  return [...notes, ...dataRows.flatMap((row) => readRow(row, columns, separator, encoding))];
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
 * Returns the rows from the header on, or the parse error. csv-parse finds the cells, and calls onCell() for each and
 * onRowEnd() after each row. These callbacks build the rows, and track each cell's offset and each row's line number.
 */
function splitRows(text: string, { line, offset, separator }: Header): Row[] | LoadItem {
  const rows: Row[] = [];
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
    const cell = isQuoted ? trimmed : bytes.toString('utf8', cellStart, cellEnd);
    cellStart = cellEnd + delimiterLengthAt(bytes, cellEnd);
    cells.push({ text: cell, isBlank: trimmed === '', hasOuterSpaces: cell !== trimmed });
    return trimmed;
  };
  // Collects a row. Returning null keeps csv-parse from collecting it too. Quoted cells may span several lines.
  const onRowEnd = (): null => {
    rows.push({ line: nextRowLine, cells });
    nextRowLine += 1 + cells.reduce((sum, cell) => sum + lineEndsIn(cell.text), 0);
    cells = [];
    return null;
  };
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
    return rows;
  } catch (error) {
    if (!(error instanceof CsvError)) throw error;
    skipEmptyLines(Number(error['empty_lines']));
    const problem =
      'a quote is not closed, or something follows it; a value with " in it is written "say ""hi"""';
    return { line: nextRowLine, problem };
  }
}

/** Warns about the first key or value that will be stored with leading or trailing spaces, if there is one. */
function noteOnSpaces(rows: readonly Row[], columns: Columns): LineNote[] {
  for (const { line, cells } of rows) {
    const cell = cells.find(
      ({ hasOuterSpaces, isBlank }, index) =>
        hasOuterSpaces && !isBlank && /^(key|value)$/.test(columns[index] ?? ''),
    );
    if (cell !== undefined)
      return [
        { line, note: `the spaces in '${cell.text}' are also stored: spaces are ignored only around quotes` },
      ];
  }
  return [];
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
  const { key = '', value, valueBase64 } = fields;
  // With both value columns, use valueBase64 unless it is blank.
  if (value !== undefined && valueBase64 !== undefined)
    delete fields[valueBase64.trim() === '' ? 'valueBase64' : 'value'];
  // Curly quotes around the key are an error. '' means that it has none.
  const problem = typographicQuotes(key.trim());
  if (problem !== '') return [{ line, problem }];
  const entry = readEntry(fields, line, encoding);
  const trimmedValue = fields['value']?.trim() ?? '';
  if (!SCIENTIFIC_NOTATION.test(trimmedValue))
    return [entry, ...noteOnEdgeSpace(key, fields['value'] ?? '', line)];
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
