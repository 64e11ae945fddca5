/**
 * Accepts a closing bracket that stands below the first letter of its name, as in
 *
 *     hosts: [
 *       web-1,
 *     ]
 *
 * The specification of YAML wants it indented further, and js-yaml insists, but other parsers do not, so many files have it.
 * Such a bracket is indented by one more space, which changes neither a value nor the number of a line.
 */
import { type Event, EVENT_ID, YAMLException } from 'js-yaml';

/** The start of a line that begins with a closing bracket. */
const BRACKET_LINE = /(?<=^|\n)(?= *[\]}])/g;
/** The end of a line that opens a block scalar. The next line sets the scalar's indentation, so it must stay as it is. */
const BLOCK_HEADER = /(^|\s)[|>][-+\d]{0,2}(\s+#.*)?$/;

/**
 * Returns the events, and the text to which their offsets refer.
 * @throws YAMLException
 */
export function parseWithOutdentedBrackets(
  text: string,
  parse: (text: string) => Event[],
): { readonly text: string; readonly events: Event[] } {
  let starts: number[];
  try {
    return { text, events: parse(text) };
  } catch (error) {
    if (!(error instanceof YAMLException)) throw error;
    starts = Array.from(text.matchAll(BRACKET_LINE), ({ index }) => index).filter(
      (start) => !BLOCK_HEADER.test(lineBefore(text, start)),
    );
    if (starts.length === 0) throw error;
  }
  // Only the parser knows which of these lines are part of a scalar, whose value the space would change.
  const scalars = parse(indentedAt(text, starts)).filter((event) => event.type === EVENT_ID.SCALAR);
  let next = 0;
  const outsideScalars = starts.filter((start, spacesBefore) => {
    const offset = start + spacesBefore;
    while ((scalars[next]?.valueEnd ?? Number.POSITIVE_INFINITY) <= offset) next++;
    return offset < (scalars[next]?.valueStart ?? Number.POSITIVE_INFINITY);
  });
  const indented = indentedAt(text, outsideScalars);
  return { text: indented, events: parse(indented) };
}

/** The last line before `offset` that is not blank, without the white space at its end. */
function lineBefore(text: string, offset: number): string {
  const before = text.slice(0, offset).trimEnd();
  return before.slice(before.lastIndexOf('\n') + 1);
}

function indentedAt(text: string, offsets: readonly number[]): string {
  return [0, ...offsets].map((from, at) => text.slice(from, offsets[at])).join(' ');
}
