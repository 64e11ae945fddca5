/** Finds the errors that an error wraps. */
import { isError } from '@kvd/store-protocol';

const CAUSES_MAX = 100;

/** The error, and those in its `cause` and `errors`, at any depth. */
export function withCauses(thrown: unknown): Set<unknown> {
  const chain = new Set([thrown]);
  for (const error of chain) {
    if (!isError(error) || chain.size > CAUSES_MAX) continue;
    const { cause, errors } = error as Error & { readonly errors?: unknown };
    for (const each of [cause, ...(Array.isArray(errors) ? errors : [])])
      if (each !== undefined) chain.add(each);
  }
  return chain;
}
