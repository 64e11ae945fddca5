/** Draws tables for `kvctl status` and other commands, and fits them to the width of a terminal. No I/O. */
import type { JsonFields } from '@kvd/store-protocol';
import Table from 'cli-table3';

/** Characters that a cell needs in addition to its text: a space on each side, and one border. */
const CELL_OVERHEAD = 3;
/** Neither the last column nor the address column is narrowed to fewer characters than this. */
const NARROWED_WIDTH_MIN = 20;

export function tableOf(head: readonly string[], rows: readonly (readonly string[])[]): Table.Table {
  const table = new Table({ head: [...head], style: { head: [], border: [], compact: true } });
  table.push(...rows.map((row) => [...row]));
  return table;
}

/** The length of the longest line. */
export function widthOf(table: string): number {
  return Math.max(...table.split('\n').map((line) => line.length));
}

/**
 * Draws a table of replicas that fits into `width` characters if possible. The last column is word-wrapped first. If
 * that is not enough, the second column, which must hold addresses, is shortened.
 */
export function fittedTable(
  head: readonly string[],
  rows: readonly (readonly string[])[],
  width: number,
): string {
  const widths = head.map((name, column) =>
    Math.max(name.length, ...rows.map((row) => row[column]?.length ?? 0)),
  );
  const last = widths.length - 1;
  // The characters left for text. The 1 is the table's closing border.
  const available = width - 1 - CELL_OVERHEAD * widths.length;
  const others = widths.slice(0, last).reduce((sum, each) => sum + each, 0);
  const lastWidth = Math.min(widths[last] ?? 0, Math.max(NARROWED_WIDTH_MIN, available - others));
  const addressWidth = Math.max(
    NARROWED_WIDTH_MIN,
    (widths[1] ?? 0) - Math.max(0, others + lastWidth - available),
  );
  // A column width in cli-table3 includes the two spaces but not the border.
  const colWidths = widths.map((each, column) => (column === last ? lastWidth : each) + CELL_OVERHEAD - 1);
  colWidths[1] = Math.min(widths[1] ?? 0, addressWidth) + CELL_OVERHEAD - 1;
  const table = new Table({
    head: [...head],
    colWidths,
    wordWrap: true,
    style: { head: [], border: [], compact: true },
  });
  table.push(
    ...rows.map((row) => row.map((cell, column) => (column === 1 ? shortened(cell, addressWidth) : cell))),
  );
  return table.toString();
}

/** Elides the middle of an address, keeping its beginning and the port. */
export function shortened(text: string, length: number): string {
  if (text.length <= length) return text;
  const end = text.slice(text.lastIndexOf(':'));
  return `${text.slice(0, Math.max(0, length - end.length - 1))}…${end}`;
}

/** A table with a row for each field. A list has a line for each of its objects. */
export function fieldsTable(fields: JsonFields): string {
  const table = new Table({ style: { head: [], border: [] } });
  for (const [name, value] of Object.entries(fields))
    table.push({
      [name]: Array.isArray(value)
        ? value.map((each) => Object.values(each).join(' ')).join('\n')
        : String(value),
    });
  return table.toString();
}
