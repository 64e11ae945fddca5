/** Reads the commands that a refused retry shows. */
import type { RetryOptions } from '@kvd/client';

/** A refusal has this in place of a step that only the author of the handler can name. */
export const UNKNOWN_STEP = 'STEP';

export interface Advice {
  readonly queue: string;
  readonly id: string;
  readonly options: RetryOptions;
}

export function adviceIn(refusal: string): Advice[] {
  return [...refusal.matchAll(/^ {2}kvctl queue retry (.*)$/gm)].map(([, line = '']) => {
    const words = [...line.matchAll(/'([^']*)'|\S+/g)].map(([word, quoted]) => quoted ?? word);
    const valuesOf = (option: string): string[] =>
      words.filter((_, index) => words[index - 1] === `--${option}`);
    const [queue = '', id = ''] = words;
    const options = {
      from: valuesOf('from')[0],
      revoke: valuesOf('revoke')[0] as RetryOptions['revoke'],
      force: words.includes('--force'),
      undone: valuesOf('undone'),
      standing: valuesOf('standing'),
    };
    return { queue, id, options };
  });
}
