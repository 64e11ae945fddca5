/**
 * Invariant check for what clients read from a journal: each entry appears once, at the index that was returned to its
 * writer.
 */

export interface ObservedEntry {
  readonly index: number;
  readonly text: string;
}

export interface Writes {
  /** The index that was returned to the writer, by entry text. Entry texts are unique. */
  readonly acknowledged: ReadonlyMap<string, number>;
  /** Entries whose append has an unknown outcome. */
  readonly open: ReadonlySet<string>;
}

/** Returns the violations in a journal that was read from its first entry. Empty if there are none. */
export function journalViolations(
  seen: readonly ObservedEntry[],
  { acknowledged, open }: Writes,
): readonly string[] {
  const wrong: string[] = [];
  const found = new Map<string, number>();
  for (const [place, { index, text }] of seen.entries()) {
    if (index !== place + 1) wrong.push(`entry ${index} comes after ${place}`);
    const before = found.get(text);
    if (before !== undefined) wrong.push(`'${text}' is there twice, as ${before} and ${index}`);
    found.set(text, index);
    const told = acknowledged.get(text);
    if (told === undefined && !open.has(text)) wrong.push(`nobody wrote '${text}'`);
    if (told !== undefined && told !== index)
      wrong.push(`'${text}' is ${index}, its writer was told ${told}`);
  }
  for (const [text, index] of acknowledged)
    if (!found.has(text)) wrong.push(`entry ${index}, '${text}', is lost`);
  return wrong;
}
