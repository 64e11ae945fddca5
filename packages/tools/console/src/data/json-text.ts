/**
 * Pretty-prints JSON losslessly for display and editing. It works on tokens, because a round trip through a parser
 * would round large numbers and drop duplicate property names.
 */

export interface JsonToken {
  /**
   * `name`: a property name. `text`: a string. `word`: true, false or null. `mark`: punctuation, with its whitespace.
   */
  readonly kind: 'name' | 'text' | 'number' | 'word' | 'mark';
  readonly text: string;
}

/** Deeper JSON is not formatted. Total indentation is quadratic in the depth: 40 KB of brackets would become 800 MB. */
const DEPTH_MAX = 64;
const TOKEN_PATTERN = /"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*|true|false|null|[{}[\],:]/g;

/** Pretty-prints JSON. Returns null if the text is not a JSON object or array. */
export function prettyPrint(text: string): string | null {
  return (
    tokenizeJson(text)
      ?.map((token) => token.text)
      .join('') ?? null
  );
}

/** Splits valid JSON into its tokens, and the whitespace before each. `gaps` has one more item: what follows the last token. */
export function splitJson(json: string): { readonly tokens: string[]; readonly gaps: string[] } {
  return { tokens: json.match(TOKEN_PATTERN) ?? [], gaps: json.split(TOKEN_PATTERN) };
}

function isTooDeep(parts: readonly string[]): boolean {
  let depth = 0;
  return parts.some((part) => {
    if (part === '{' || part === '[') depth += 1;
    else if (part === '}' || part === ']') depth -= 1;
    return depth > DEPTH_MAX;
  });
}

/** Tokenizes and indents JSON. Returns null if the text is not a JSON object or array, or is nested too deeply. */
export function tokenizeJson(text: string): readonly JsonToken[] | null {
  if (!/^\s*[[{]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  const parts = text.match(TOKEN_PATTERN) ?? [];
  if (isTooDeep(parts)) return null;
  let depth = 0;
  const line = (): string => `\n${'  '.repeat(depth)}`;
  return parts.map((part, i): JsonToken => {
    const [before = '', next = ''] = [parts[i - 1], parts[i + 1]];
    if (part.startsWith('"')) return { kind: next === ':' ? 'name' : 'text', text: part };
    if (/\w/.test(part)) return { kind: /^[tfn]/.test(part) ? 'word' : 'number', text: part };
    // Punctuation. Break the line after `{`, `[` and `,` and before `}` and `]`, but keep `{}` and `[]` on one line.
    let text = part === ':' ? ': ' : part;
    if ('{['.includes(part)) depth += 1;
    if ('}]'.includes(part)) {
      depth -= 1;
      if (!'{['.includes(before)) text = line() + part;
    } else if (part !== ':' && !'}]'.includes(next)) text += line();
    return { kind: 'mark', text };
  });
}
