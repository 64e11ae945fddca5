/** Prints a line that `npm test` shows even when nothing fails. tap's own comments are not shown. */
export function say(line: string): void {
  process.stderr.write(`      ${line}\n`);
}
