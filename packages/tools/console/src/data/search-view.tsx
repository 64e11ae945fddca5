/**
 * The search panel of the console's key browser. It finds the keys in a folder (a key prefix) whose name or value
 * contains the given words, in any order. The replica scans the keys (`GET /v1/search`), and hits appear as they are
 * found.
 */
import { useSignal } from '@preact/signals';
import { useLayoutEffect } from 'preact/hooks';
import {
  type Bytes,
  readBytesField,
  bytesOf,
  percentEncode,
  escapeForDisplay,
  textOf,
} from '../api/bytes.js';
import { isApiError, errorMessageOf } from '../api/call.js';
import { jsonLines } from '../api/streams.js';
import { Button, TextField, Form } from '../ui/controls.js';
import { HelpText, ErrorMessage, SidePanelTitle } from '../ui/text.js';
import { count, plural } from '../ui/format.js';
import { useAsyncTask } from '../ui/hooks.js';
import { navigate, hrefOfKey } from '../state/route.js';
import type { FolderPanelProps } from './watch-prefix.js';

interface Hit {
  readonly key: Bytes;
  readonly excerpt: Bytes;
}

/** After this many hits, the search pauses until the user continues it. */
const HITS_PER_PAGE = 100;

/**
 * `text` is the submitted search, taken from the URL. Submitting other words changes the URL, which starts a new search.
 */
export function SearchView({ folder, text, closeHref }: FolderPanelProps & { readonly text: Bytes }) {
  const typed = useSignal(textOf(text) ?? '');
  const hits = useSignal<readonly Hit[]>([]);
  /** The key at which the next request continues, or null if the whole range has been scanned. */
  const next = useSignal<Bytes | null>('');

  // How many keys the replica has examined so far.
  const scanned = useSignal(0);
  const { isBusy, errorMessage, run, stop } = useAsyncTask((error) =>
    isApiError(error, 404) ? 'The version of this replica does not support search.' : errorMessageOf(error),
  );
  /**
   * Sends one search request. The replica stops after a bounded amount of work, even without a hit. If keys remain, it
   * sends a line with the field `more`, in which `next` is the key to continue at and `keys` the number examined.
   */
  const fetchHits = async (from: Bytes, limit: number, signal: AbortSignal): Promise<void> => {
    const path = `/v1/search?text=${percentEncode(text)}&words&prefix=${percentEncode(folder)}&ignore_case&limit=${limit}&from=${percentEncode(from)}`;
    let nextKey: Bytes | null = null;
    for await (const line of jsonLines<object>(path, { signal })) {
      // Lines that had arrived before the search was stopped may belong to an earlier search.
      signal.throwIfAborted();
      if ('more' in line) {
        nextKey = readBytesField(line, 'next');
        scanned.value += 'keys' in line ? Number(line.keys) : 0;
        continue;
      }
      const key = readBytesField(line, 'key');
      hits.value = [...hits.value, { key, excerpt: readBytesField(line, 'excerpt') }];
      // If the user stops the search now, it can continue just after this key.
      next.value = `${key}\0`;
    }
    signal.throwIfAborted();
    next.value = nextKey;
  };
  const search = (): void =>
    run(async (signal) => {
      const targetCount = hits.value.length + HITS_PER_PAGE;
      while (next.value !== null && hits.value.length < targetCount)
        await fetchHits(next.value, targetCount - hits.value.length, signal);
    });
  const submit = (): void => {
    const find = bytesOf(typed.value);
    if (find !== text || text === '') return navigate('data', { at: folder, show: 'find', find });
    hits.value = [];
    next.value = '';
    scanned.value = 0;
    search();
  };
  // Start before the first paint, so that it already shows the search in progress.
  useLayoutEffect(() => {
    if (text !== '') search();
  }, []);
  return (
    <article class="search">
      <SidePanelTitle closeHref={closeHref}>
        Search {folder === '' ? 'everywhere' : `in ${escapeForDisplay(folder)}`}
      </SidePanelTitle>
      <Form class="search-form" onSend={submit}>
        <TextField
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
      <ErrorMessage text={errorMessage.value} />
      <ul class="hits">
        {hits.value.map(({ key, excerpt }) => (
          <li key={key}>
            <a href={hrefOfKey(key)}>{escapeForDisplay(key)}</a>
            {excerpt !== '' && <code>{escapeForDisplay(excerpt)}</code>}
          </li>
        ))}
      </ul>
      {text !== '' && (errorMessage.value === '' || hits.value.length > 0) && (
        <HelpText>
          {isBusy.value ? 'Searching… ' : ''}
          {plural(hits.value.length, 'key')} found
          {next.value === null || scanned.value === 0 ? '' : ` among the first ${count(scanned.value)}`}.
        </HelpText>
      )}
      {text === '' ||
      next.value === null ||
      (errorMessage.value !== '' && next.value === '') ? null : isBusy.value ? (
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
