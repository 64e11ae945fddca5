/** Markdown tables, which are readable in a terminal and can be pasted into a document. */
import { median } from './statistics.js';

export function markdownTable(header: readonly string[], rows: readonly (readonly string[])[]): string {
  return [header, header.map(() => '---'), ...rows].map((row) => `| ${row.join(' | ')} |`).join('\n');
}

/** Formats a number with one decimal below 100, and with none from there on. */
export function formatNumber(value: number): string {
  return value.toLocaleString('en', { maximumFractionDigits: Math.abs(value) < 100 ? 1 : 0 });
}

/** The median, and the range in parentheses. */
export function formatSpread(samples: readonly number[]): string {
  const range = [Math.min(...samples), Math.max(...samples)].map(formatNumber).join(' to ');
  return samples.length === 1 ? formatNumber(median(samples)) : `${formatNumber(median(samples))} (${range})`;
}
