/**
 * Parses a history (the recorded operations that the linearizability checker checks) line by line, in kvd's JSON Lines
 * format, as a Jepsen log, or as EDN maps. The caller reads the file.
 */
import type { Format } from './formats.js';
import { EventsReader, parseEdnLine, parseJepsenLine } from './jepsen.js';
import { JsonLinesReader } from './json-lines.js';
import { checkSize, type History, HistoryError, malformed, OPERATIONS_MAX } from '../history/operation.js';

/**
 * Incremental parser: accepts the lines of a history one at a time, then returns the history. Lines are numbered from 1
 * and have no line terminators.
 */
export class HistoryParser {
  private reader: JsonLinesReader | EventsReader | undefined;
  private count = 0;

  constructor(private readonly format: Format = 'auto') {}

  /**
   * Parses a line.
   * @throws HistoryError with the line's number
   */
  add(text: string, line: number): void {
    if (text.trim() === '') return;
    // In the Jepsen and EDN formats an operation takes two lines: its invocation and its completion.
    checkSize(++this.count, 2 * OPERATIONS_MAX, 'lines', line);
    this.reader ??= READERS[this.format === 'auto' ? detect(text) : this.format]();
    try {
      this.reader.add(text, line);
    } catch (error) {
      throw error instanceof HistoryError ? new HistoryError(error.code, error.message, line) : error;
    }
  }

  /**
   * Returns the history.
   * @throws HistoryError when there was no operation
   */
  finish(): History {
    if (this.reader === undefined) throw malformed('the history contains no operations');
    return this.reader.history;
  }
}

/**
 * Parses a whole history.
 * @throws HistoryError with the line's number
 */
export function parseHistory(text: string, format: Format = 'auto'): History {
  const parser = new HistoryParser(format);
  text.split(/\r?\n/).forEach((line, index) => parser.add(line, index + 1));
  return parser.finish();
}

/** The second argument of `EventsReader` is the value that keys start with in that format (null: absent). */
const READERS = {
  kvd: () => new JsonLinesReader(),
  jepsen: () => new EventsReader(parseJepsenLine, null),
  edn: () => new EventsReader(parseEdnLine, ''),
};

function detect(text: string): keyof typeof READERS {
  if (/^\s*\{\s*:/.test(text)) return 'edn';
  return text.includes('jepsen.util - ') ? 'jepsen' : 'kvd';
}
