/**
 * Splits an EDN history into its events as the lines arrive. The maps follow each other, or are the items of one vector
 * or list, as Knossos keeps them. A map may span lines, and a line may have several.
 */
import { checkSize, type History, HistoryError, malformed, OPERATIONS_MAX } from '../history/operation.js';
import { EventsReader, parseEdnEvent } from './jepsen.js';

const EVENT_LENGTH_MAX = 64 * 1024 * 1024;

export class EdnHistoryReader {
  private readonly events = new EventsReader(parseEdnEvent, '');
  private eventCount = 0;
  /** The vector or list around the events, and the line where it begins. */
  private collection: { readonly closer: string; readonly line: number; isClosed: boolean } | undefined;
  /** The map that is being read: its text on earlier lines, and the number of its brackets that are open. */
  private map: { readonly line: number; text: string; depth: number } | undefined;
  private isInString = false;

  get history(): History {
    return this.events.history;
  }

  /** @throws HistoryError */
  add(text: string, line: number): void {
    let mapStart = 0;
    for (let at = 0; at < text.length; at++) {
      const character = text.charAt(at);
      if (this.isInString) {
        if (character === '\\') at++;
        this.isInString = character !== '"';
      } else if (character === ';') break;
      else if (this.map === undefined) {
        this.readBetweenMaps(character, line);
        mapStart = at;
      } else if (character === '"') this.isInString = true;
      else if ('{[('.includes(character)) this.map.depth++;
      else if ('}])'.includes(character) && --this.map.depth === 0) {
        this.addEvent(this.map.text + text.slice(mapStart, at + 1), this.map.line);
        this.map = undefined;
      }
    }
    if (this.map === undefined) return;
    this.map.text += `${text.slice(mapStart)}\n`;
    checkSize(this.map.text.length, EVENT_LENGTH_MAX, 'characters in one map', this.map.line);
  }

  /** @throws HistoryError if the history is truncated */
  end(): void {
    // Parsing the rest says what it lacks.
    if (this.map !== undefined) this.addEvent(this.map.text, this.map.line);
    if (this.collection?.isClosed === false)
      throw new HistoryError(
        'HISTORY_MALFORMED',
        `the history does not end with ${this.collection.closer}`,
        this.collection.line,
      );
    if (this.eventCount === 0) throw malformed('the history contains no operations');
  }

  private readBetweenMaps(character: string, line: number): void {
    const { collection } = this;
    if (/[\s,]/.test(character)) return;
    if (collection?.isClosed)
      throw malformed(`something follows the ${collection.closer} that ends the history`);
    if (character === '{') this.map = { line, text: '', depth: 1 };
    else if (character === collection?.closer) collection.isClosed = true;
    else if ('[('.includes(character) && collection === undefined && this.eventCount === 0)
      this.collection = { closer: character === '[' ? ']' : ')', line, isClosed: false };
    else throw malformed('expected a map {:process …, :type …, :f …, :value …}');
  }

  private addEvent(text: string, line: number): void {
    // An operation has two events: its invocation and its completion.
    checkSize(++this.eventCount, 2 * OPERATIONS_MAX, 'events', line);
    try {
      this.events.add(text, line);
    } catch (error) {
      throw error instanceof HistoryError ? new HistoryError(error.code, error.message, line) : error;
    }
  }
}
