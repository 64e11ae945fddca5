/** Searches keys and values for words in any order (`GET /v1/search`). The hits appear as they are found. */
import { useSignal } from '@preact/signals';
import { useLayoutEffect } from 'preact/hooks';
import { type Bytes, bytesIn, bytesOf, encoded, shown, textOf } from '../api/bytes.js';
import { isRefusal, errorMessageOf } from '../api/call.js';
import { jsonLines } from '../api/streams.js';
import { Button, Field, Form } from '../ui/controls.js';
import { Help, Problem, SideTitle } from '../ui/text.js';
import { count, plural } from '../ui/format.js';
import { useAsyncTask } from '../ui/hooks.js';
import { go, hrefOfKey } from '../state/route.js';
import type { FolderSide } from './watch-prefix.js';

interface Hit {
  readonly key: Bytes;
  readonly excerpt: Bytes;
}

/** After this many hits, the search pauses until the user continues it. */
const HITS = 100;

export function SearchView({ at, text, back }: FolderSide & { readonly text: Bytes }) {
  const typed = useSignal(textOf(text) ?? '');
  const hits = useSignal<readonly Hit[]>([]);
  /** The key at which the next request continues, or null if the whole range has been scanned. */
  const next = useSignal<Bytes | null>('');

  const scanned = useSignal(0);
  const { isBusy, problem, run, stop } = useAsyncTask((error) =>
    isRefusal(error, 404) ? 'The version of this replica does not support search.' : errorMessageOf(error),
  );
  /** A request ends after a bounded amount of work, with or without a hit. */
  const fetchHits = async (from: Bytes, limit: number, signal: AbortSignal): Promise<void> => {
    const path = `/v1/search?text=${encoded(text)}&words&prefix=${encoded(at)}&ignore_case&limit=${limit}&from=${encoded(from)}`;
    let end: Bytes | null = null;
    for await (const line of jsonLines<object>(path, { signal })) {
      if ('more' in line) {
        end = bytesIn(line, 'next');
        scanned.value += 'keys' in line ? Number(line.keys) : 0;
        continue;
      }
      const key = bytesIn(line, 'key');
      hits.value = [...hits.value, { key, excerpt: bytesIn(line, 'excerpt') }];
      next.value = `${key}\0`;
    }
    next.value = end;
  };
  const search = (): void =>
    run(async (signal) => {
      const enough = hits.value.length + HITS;
      while (next.value !== null && hits.value.length < enough)
        await fetchHits(next.value, enough - hits.value.length, signal);
    });
  // Start before the first paint, so that it already shows the search in progress.
  useLayoutEffect(() => {
    if (text !== '') search();
  }, []);
  return (
    <article class="search">
      <SideTitle back={back}>Search {at === '' ? 'everywhere' : `in ${shown(at)}`}</SideTitle>
      <Form class="search-form" onSend={() => go('data', { at, show: 'find', find: bytesOf(typed.value) })}>
        <Field
          type="search"
          autofocus
          aria-label="Words in keys and values"
          placeholder="Words in keys and values"
          text={typed}
        />
        <button type="submit" class="primary">
          Search
        </button>
      </Form>
      <Problem text={problem.value} />
      <ul class="hits">
        {hits.value.map(({ key, excerpt }) => (
          <li key={key}>
            <a href={hrefOfKey(key)}>{shown(key)}</a>
            {excerpt !== '' && <code>{shown(excerpt)}</code>}
          </li>
        ))}
      </ul>
      {text !== '' && (
        <Help>
          {isBusy.value ? 'Searching… ' : ''}
          {plural(hits.value.length, 'key')} found
          {next.value === null || scanned.value === 0 ? '' : ` among the first ${count(scanned.value)}`}.
        </Help>
      )}
      {text === '' || next.value === null ? null : isBusy.value ? (
        <Button key="stop" onClick={stop}>
          Stop
        </Button>
      ) : (
        <Button key="continue" onClick={search}>
          Continue searching
        </Button>
      )}
    </article>
  );
}
