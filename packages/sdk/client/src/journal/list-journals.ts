/** Implements `kv.journals()`: lists the journals (append-only logs) in name order, page by page. */
import type { JournalsPage, JournalState, Response } from '@kvd/store-protocol';
import { type Caller, unexpectedResponse } from '../requests/caller.js';
import type { ReadOptions } from '../options.js';

export type { JournalState };

export async function* listJournals(
  caller: Caller,
  options: ReadOptions | undefined,
): AsyncGenerator<JournalState, void, void> {
  const consistency = caller.consistency(options);
  for (let after = ''; ;) {
    const task = { type: 'journals', consistency, after } as const;
    const { journals, more } = await caller.submit(task, asPage, options);
    yield* journals;
    after = journals.at(-1)?.name ?? '';
    if (!more || after === '') return;
  }
}

function asPage(response: Response): JournalsPage {
  if (response.type !== 'journals') throw unexpectedResponse(response, 'not-done');
  return response;
}
