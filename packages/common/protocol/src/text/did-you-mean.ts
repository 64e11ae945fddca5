/** "Did you mean" suggestions: finds the known name closest to a misspelled one, for error messages. No I/O. */

/** Undefined when no name is similar enough. */
export function closestName(typed: string, known: Iterable<string>): string | undefined {
  const word = typed.toLowerCase();
  // A short word may have one typo, a longer one two. The limits are exclusive, hence the halves. A prefix of three
  // letters or more also matches: its distance of 0.5 ranks it between an exact match and one typo.
  let bestDistance = word.length < 5 ? 1.5 : 2.5;
  let found: string | undefined;
  for (const name of known) {
    const isPrefix = word.length >= 3 && name.toLowerCase().startsWith(word);
    const distance = isPrefix ? 0.5 : editDistance(word, name.toLowerCase());
    if (distance >= bestDistance) continue;
    bestDistance = distance;
    found = name;
  }
  return found;
}

/** Number of letters to insert, remove, replace or swap with the next (optimal string alignment). */
function editDistance(a: string, b: string): number {
  const rows = [Array.from({ length: b.length + 1 }, (_, j) => j)];
  const at = (i: number, j: number): number => rows[i]?.[j] ?? 0;
  for (let i = 1; i <= a.length; i++) {
    const row = [i];
    rows.push(row);
    for (let j = 1; j <= b.length; j++) {
      const cost = a[i - 1] === b[j - 1] ? 0 : 1;
      const isSwapped = i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1];
      const swap = isSwapped ? at(i - 2, j - 2) + 1 : Number.POSITIVE_INFINITY;
      row.push(Math.min(at(i - 1, j) + 1, at(i, j - 1) + 1, at(i - 1, j - 1) + cost, swap));
    }
  }
  return at(a.length, b.length);
}
