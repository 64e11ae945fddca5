/** Parses a script for `kvctl run` into operations (statements such as `PUT a 1`), with their line numbers. No I/O. */
import type { Encoding } from '../io/bytes.js';
import { OperationError, parseLine, type ScriptOperation } from './operations.js';
import { WordsError } from './words.js';

export interface ScriptLine {
  /** Counted from 1. */
  readonly line: number;
  readonly operation: ScriptOperation;
}

/** A script line that is not a valid operation. `message` begins with the line number. */
export class ScriptError extends Error {
  constructor(
    readonly line: number,
    message: string,
  ) {
    super(`line ${line}: ${message}`);
    this.name = 'ScriptError';
  }
}

/**
 * Parses and validates the whole script before any of it runs.
 * @throws ScriptError for the first invalid line
 */
export function parseScript(text: string, encoding: Encoding = 'text'): ScriptLine[] {
  const operations: ScriptLine[] = [];
  const lines = text.split('\n');
  for (let index = 0; index < lines.length;) {
    const line = index + 1;
    let part = lines[index++] ?? '';
    for (;;) {
      try {
        const operation = parseLine(part, encoding);
        if (operation !== null) operations.push({ line, operation });
        break;
      } catch (error) {
        if (!(error instanceof OperationError || error instanceof WordsError)) throw error;
        // A quoted value may span lines: append the lines up to the next one that has the quote, and parse again.
        const quote = error instanceof WordsError ? error.openQuote : undefined;
        let end = index;
        while (quote !== undefined && lines[end]?.includes(quote) === false) end++;
        if (quote === undefined || end === lines.length) throw new ScriptError(line, error.message);
        part = [part, ...lines.slice(index, end + 1)].join('\n');
        index = end + 1;
      }
    }
  }
  return operations;
}
