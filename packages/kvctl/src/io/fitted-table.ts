/** Draws tables that fit a terminal: long cells are wrapped or shortened. Pure. */
import type { JsonFields } from '@kvd/protocol';
import Table from 'cli-table3';

/** Columns that a cell needs in addition to its text: a space on each side, and the border. */
const CELL_OVERHEAD = 3;
/** The minimum readable width of the last column. */
const LAST_MIN = 20;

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
 * Draws a table that is at most `width` wide. The last column is wrapped, and the second one is shortened if
 * it must be.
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
  const available = width - 1 - CELL_OVERHEAD * widths.length;
  const others = widths.slice(0, last).reduce((sum, each) => sum + each, 0);
  const lastWidth = Math.min(widths[last] ?? 0, Math.max(LAST_MIN, available - others));
  const addressWidth = Math.max(LAST_MIN, (widths[1] ?? 0) - Math.max(0, others + lastWidth - available));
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
