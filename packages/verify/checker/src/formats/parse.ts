/**
 * Parses a history (the recorded operations that the linearizability checker checks) line by line, in kvd's JSON Lines
 * format, as a Jepsen log, or as EDN maps. The caller reads the file.
 */
import type { Format } from './formats.js';
import { EdnHistoryReader } from './edn-history.js';
import { EventsReader, parseJepsenLine } from './jepsen.js';
import { JsonLinesReader } from './json-lines.js';
import { checkSize, type History, HistoryError, malformed, OPERATIONS_MAX } from '../history/operation.js';

/**
 * Incremental parser: accepts the lines of a history one at a time, then returns the history. Lines are numbered from 1
 * and have no line terminators.
 */
export class HistoryParser {
  private reader: JsonLinesReader | EventsReader | EdnHistoryReader | undefined;
  /** The first lines, while they do not tell the format. */
  private readonly undecided: [text: string, line: number][] = [];
  private count = 0;

  constructor(private readonly format: Format = 'auto') {}

  /**
   * Parses a line.
   * @throws HistoryError with the line's number
   */
  add(text: string, line: number): void {
    if (text.trim() === '') return;
    if (this.reader === undefined) {
      this.undecided.push([text, line]);
      const beginning = this.undecided.map(([each]) => each).join('\n');
      if (this.format === 'auto' && this.undecided.length < 3 && /^[\s[{]*$/.test(beginning)) return;
      this.reader = READERS[this.format === 'auto' ? detect(beginning) : this.format]();
      for (const earlier of this.undecided.splice(0)) this.add(...earlier);
      return;
    }
    // In the Jepsen format an operation takes two lines. An EDN history counts its events itself.
    if (!(this.reader instanceof EdnHistoryReader))
      checkSize(++this.count, 2 * OPERATIONS_MAX, 'lines', line);
    try {
      this.reader.add(text, line);
    } catch (error) {
      throw error instanceof HistoryError && error.line === 0
        ? new HistoryError(error.code, error.message, line)
        : error;
    }
  }

  /**
   * Returns the history.
   * @throws HistoryError when there was no operation
   */
  finish(): History {
    if (this.reader === undefined) throw malformed('the history contains no operations');
    if (this.reader instanceof EdnHistoryReader) this.reader.end();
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

const READERS = {
  kvd: () => new JsonLinesReader(),
  jepsen: () => new EventsReader(parseJepsenLine, null),
  edn: () => new EdnHistoryReader(),
};

function detect(text: string): keyof typeof READERS {
  // A comment, a list, or a map with a keyword, which may be in a vector. None of them can begin JSON.
  if (/^\s*(?:[;(]|(?:\[\s*)?(?:;|\{\s*:))/.test(text)) return 'edn';
  return text.includes('jepsen.util - ') ? 'jepsen' : 'kvd';
}
