/**
 * Hash-based routing for the web console. For example, `#/data?at=a/b/&key=a/b/c` opens the Data view (the key browser)
 * at the folder `a/b/` and selects the key `a/b/c`. The back button works, and locations can be bookmarked and shared.
 */
import { computed, signal } from '@preact/signals';
import { type Bytes, percentEncode } from '../api/bytes.js';
import { persistedSignal } from '../ui/persisted-signal.js';

const hash = signal(location.hash);
const user = persistedSignal('kvd-user', true);
/** True once the user has navigated since the page was loaded. */
export const hasNavigated = signal(false);
addEventListener('hashchange', () => {
  hasNavigated.value = true;
  claimHistoryEntry();
});
// The browser may keep a whole page in memory for its Back button, with all that the page has shown.
addEventListener('pageshow', ({ persisted }) => persisted && location.reload());
claimHistoryEntry();

/**
 * A page cannot delete the entries of the tab's history, and their URLs have the names of keys and the texts of searches. So each entry
 * names its user, and loses its query when somebody else gets there.
 */
function claimHistoryEntry(): void {
  const { owner = '' } = (history.state ?? {}) as { readonly owner?: string };
  const isForeign = owner !== '' && owner !== user.peek();
  history.replaceState({ owner: user.peek() }, '', isForeign ? location.hash.split('?')[0] : undefined);
  hash.value = location.hash;
}

/** `name` is that of the token in use, or empty if there is none. */
export function setHistoryUser(name: string): void {
  user.value = name;
  claimHistoryEntry();
}

export interface Route {
  readonly view: string;
  /** The query parameters. Their values are byte strings, because some of them are keys. */
  readonly query: ReadonlyMap<string, Bytes>;
}

export const route = computed<Route>(() => {
  const [path = '', query = ''] = hash.value.replace(/^#\/?/, '').split('?');
  const fields = query
    .split('&')
    .filter((field) => field !== '')
    .map((field): [string, Bytes] => {
      const [name = '', value = ''] = field.split('=');
      return [
        name,
        // Decodes each %XX to one byte. decodeURIComponent() would reject keys that are not UTF-8.
        value.replace(/%([0-9A-F]{2})/gi, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16))),
      ];
    });
  const parameters = new Map(fields);
  return { view: path === '' ? 'cluster' : path, query: parameters };
});

/** Undefined values are left out. */
type Query = Readonly<Record<string, Bytes | undefined>>;

export function hrefOf(view: string, query: Query = {}): string {
  const fields = Object.entries(query).flatMap(([name, value]) =>
    value === undefined ? [] : [`${name}=${percentEncode(value)}`],
  );
  return `#/${view}${fields.length === 0 ? '' : `?${fields.join('&')}`}`;
}

/** Shows a key in its folder. */
export function hrefOfKey(key: Bytes): string {
  return hrefOf('data', { at: key.slice(0, key.lastIndexOf('/') + 1), key });
}

export function navigate(view: string, query: Query): void {
  location.hash = hrefOf(view, query);
}

/**
 * The value of the Data view's query parameter `was`, which selects a past revision. Revision 0 means the current
 * state, for which the parameter is left out.
 */
export function revisionQueryOf(revision: number): string | undefined {
  return revision === 0 ? undefined : String(revision);
}
