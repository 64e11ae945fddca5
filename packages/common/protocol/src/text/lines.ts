/** Splits the stream from another process into lines. */
import type { Readable } from 'node:stream';

/**
 * Calls `onLine` for each line of UTF-8, without its line feed, and for an unfinished last line. Only a line feed ends a
 * line. node:readline also splits at U+2028 and U+2029, which JSON does not escape.
 */
export function forEachLine(input: Readable, onLine: (line: string) => void): void {
  let unfinished = '';
  input.setEncoding('utf8');
  input.on('data', (text: string) => {
    const lines = text.split('\n');
    lines[0] = unfinished + lines[0];
    unfinished = lines.pop() ?? '';
    for (const line of lines) onLine(line);
  });
  input.on('end', () => {
    if (unfinished !== '') onLine(unfinished);
  });
}
