/** The history of a key or a folder: who did what, when and why, and the ways back. */
import { type Signal, useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { bytesField, bytesIn, bytesOf, shown } from '../api/bytes.js';
import { asked, isCutOff, isRefusal, sentenceOf } from '../api/call.js';
import { allLines } from '../api/streams.js';
import { Button, Empty, Form, Help, Problem, SideTitle } from '../parts/basics.js';
import { moment, plural } from '../parts/format.js';
import { setting, useAttempt } from '../parts/hooks.js';
import { hrefOf, hrefOfKey } from '../state/route.js';
import { mayWrite } from '../state/session.js';
import { Difference, NoteFields } from './edit-form.js';
import {
  type Action,
  actionOf,
  ANYTHING,
  type Done,
  isWanted,
  type KeyEvent,
  type Range,
  rangesAround,
  readHistory,
  type Wanted,
} from './history.js';

const PAGE = 50;
/** How many revisions are searched before the reader has to ask for more. */
const LOOKED_MAX = 2_000;
/** Events of one revision that the list shows. */
const EVENTS_SHOWN = 5;

export function HistoryView({ range, back }: { readonly range: Range; readonly back: string }) {
  const name = 'key' in range ? range.key : range.prefix;
  return (
    <article class="history">
      <SideTitle back={back}>History of {name === '' ? 'all keys' : shown(name)}</SideTitle>
      <HistoryList range={range} />
    </article>
  );
}

/** `version` changes when there may be news. */
export function HistoryList({ range, version = 0 }: { readonly range: Range; readonly version?: number }) {
  const found = useSignal<readonly Done[] | null>(null);
  /** The revision to go on with; 0: nothing is older. */
  const next = useSignal(0);
  const wanted = useSignal(ANYTHING);
  const { isBusy, problem, rerun } = useAttempt();
  const read = (from: number, known: readonly Done[], enough: number): void =>
    rerun(async (signal) => {
      const filter = wanted.peek();
      let all = known;
      let place = from;
      for (let looked = 0; looked < LOOKED_MAX; looked += PAGE) {
        const part = await readHistory(range, place, PAGE, signal);
        all = [...all, ...part.done.filter((done) => isWanted(done, filter))];
        const isOver = (part.done.at(-1)?.atMs ?? 0) < filter.fromMs;
        place = isOver ? 0 : part.next;
        if (place === 0 || all.length >= enough) break;
      }
      found.value = all;
      next.value = place;
    });
  useEffect(
    () => read(0, [], Math.max(PAGE, found.peek()?.length ?? 0)),
    [version, isCutOff.value, asked.value, wanted.value],
  );
  const all = found.value;
  return (
    <>
      <HistoryFilter wanted={wanted} />
      <Problem text={problem.value} />
      {all === null ? (
        problem.value === '' ? (
          <Help>Reading the history…</Help>
        ) : null
      ) : all.length === 0 ? (
        <Empty>
          {wanted.value === ANYTHING
            ? 'Nothing was changed here that is still remembered.'
            : 'No change like that was found.'}
        </Empty>
      ) : (
        <ol class="revisions">
          {all.map((each) => (
            <Revision key={each.revision} done={each} range={range} />
          ))}
        </ol>
      )}
      {next.value !== 0 && (
        <Button
          disabled={isBusy.value}
          onClick={() => read(next.value, all ?? [], (all?.length ?? 0) + PAGE)}
        >
          {isBusy.value ? 'Reading…' : 'Show older ones'}
        </Button>
      )}
    </>
  );
}

function Revision({ done, range }: { readonly done: Done; readonly range: Range }) {
  const { revision, atMs, principal, reason, events } = done;
  const isRestoring = useSignal(false);
  const name = 'key' in range ? range.key : range.prefix;
  const isKey = 'key' in range;
  const keys = events.map(({ key }) => key);
  const ranges = isKey ? [range] : rangesAround(keys, name);
  return (
    <li>
      <header>
        <time dateTime={new Date(atMs).toISOString()}>{moment(atMs)}</time>
        <b>{principal === '' ? 'somebody' : principal}</b>
        <span class="help">revision {revision}</span>
      </header>
      {reason !== '' && <q>{reason}</q>}
      {events.slice(0, EVENTS_SHOWN).map((event) => (
        <Event key={event.key} event={event} isKey={isKey} />
      ))}
      {events.length > EVENTS_SHOWN && <Help>and {plural(events.length - EVENTS_SHOWN, 'other key')}</Help>}
      <footer class="actions">
        {!isKey && (
          <a href={hrefOf('data', { at: name, was: String(revision - 1) })}>Look at it before this</a>
        )}
        {keys.every(mayWrite) && (
          <Button
            class="small"
            aria-expanded={isRestoring.value}
            onClick={setting(isRestoring, !isRestoring.value)}
          >
            Put back as before this
          </Button>
        )}
      </footer>
      {isRestoring.value && <RestoreForm ranges={ranges} revision={revision - 1} />}
    </li>
  );
}

function Event({ event, isKey }: { readonly event: KeyEvent; readonly isKey: boolean }) {
  const { key, value, before } = event;
  const what = actionOf(event);
  return (
    <details open={isKey}>
      <summary>
        <span class={what}>{what}</span> {!isKey && shown(key)}
      </summary>
      {!isKey && <a href={hrefOfKey(key)}>Open this key</a>}
      <Difference before={before} after={value} />
    </details>
  );
}

const ACTIONS: readonly Action[] = ['created', 'changed', 'deleted'];

/** Asks which changes to show: by whom, when, and what was done. */
function HistoryFilter({ wanted }: { readonly wanted: Signal<Wanted> }) {
  const want = (part: Partial<Wanted>): void => {
    const next = { ...wanted.peek(), ...part };
    const isAny = Object.entries(ANYTHING).every(([name, value]) => Reflect.get(next, name) === value);
    wanted.value = isAny ? ANYTHING : next;
  };
  /** Asks for a local time. Without one, there is no bound. */
  const time = (title: string, name: 'fromMs' | 'untilMs') => (
    <label>
      <span>{title}</span>
      <input
        type="datetime-local"
        onChange={({ currentTarget: { value } }) =>
          want({ [name]: value === '' ? ANYTHING[name] : new Date(value).getTime() })
        }
      />
    </label>
  );
  return (
    <details class="filter">
      <summary>{wanted.value === ANYTHING ? 'Show only some' : 'Only some are shown'}</summary>
      <div>
        <label>
          <span>By</span>
          <input
            type="search"
            placeholder="anybody"
            onChange={({ currentTarget }) => want({ author: currentTarget.value })}
          />
        </label>
        <label>
          <span>What</span>
          <select
            onChange={({ currentTarget }) =>
              want({ action: ACTIONS.find((action) => action === currentTarget.value) ?? null })
            }
          >
            <option value="">anything</option>
            {ACTIONS.map((action) => (
              <option key={action} value={action}>
                {action}
              </option>
            ))}
          </select>
        </label>
        {time('From', 'fromMs')}
        {time('Until', 'untilMs')}
      </div>
    </details>
  );
}

interface Totals {
  readonly put: number;
  readonly deleted: number;
  readonly same: number;
}

const LISTED = 20;
/** The most keys that fit into a transaction. Large values make it fewer. */
const TOGETHER_MAX = 1_024;

interface RestoreFormProps {
  /** What may be put back. The first is proposed. */
  readonly ranges: readonly Range[];
  readonly revision: number;
}

/** Puts a key or a folder back as it was: shows first what that changes, then does it as one transaction. */
function RestoreForm({ ranges, revision }: RestoreFormProps) {
  const chosen = useSignal(0);
  const range = ranges[chosen.value] ?? { prefix: '' };
  const plan = useSignal<readonly object[] | null>(null);

  const done = useSignal('');
  const reason = useSignal('');

  /** True if the change is too much for one transaction. */
  const isLarge = useSignal(false);
  const body = {
    ...('key' in range ? bytesField('key', range.key) : bytesField('prefix', range.prefix)),
    revision,
  };
  const { isBusy, problem, run } = useAttempt((error) => {
    if (isRefusal(error, 404)) return 'This replica is of a release that cannot put keys back.';
    if (!isRefusal(error, 'KVD_TOO_LARGE')) return sentenceOf(error);
    isLarge.value = true;
    return '';
  });
  useEffect(() => {
    plan.value = null;
    isLarge.value = false;
    run(async (signal) => {
      plan.value = await allLines<object>('/v1/restore', {
        method: 'POST',
        body: { ...body, plan: true },
        signal,
      });
    });
  }, [chosen.value]);
  const changes = (plan.value ?? []).filter((line) => 'key' in line || 'keyBase64' in line);
  const isInParts = isLarge.value || changes.length > TOGETHER_MAX;
  const restore = async (): Promise<void> => {
    // Restores what was shown, and only if nothing has changed since.
    const { ifUnchangedSince } = plan.value?.find((line) => 'ifUnchangedSince' in line) ?? {};
    const lines = await allLines<object>('/v1/restore', {
      method: 'POST',
      body: { ...body, ifUnchangedSince, ...(isInParts && { parts: true }) },
      headers: { 'Kvd-Reason': bytesOf(reason.value) },
    });
    done.value = `Done: ${totalsOf(lines)}.`;
  };
  if (done.value !== '') return <p class="done">{done.value}</p>;
  return (
    <Form class="restore" onSend={() => run(restore)}>
      {ranges.length >= 2 && (
        <label class="reason">
          <span>What? Later changes to it are undone, too.</span>
          <select
            value={String(chosen.value)}
            onChange={({ currentTarget }) => {
              chosen.value = Number(currentTarget.value);
            }}
          >
            {ranges.map((each, i) => (
              <option key={i} value={String(i)}>
                {nameOf(each)}
              </option>
            ))}
          </select>
        </label>
      )}
      <Problem text={problem.value} />
      {plan.value !== null && (
        <>
          <p>
            As it was at revision {revision}: {totalsOf(plan.value)}.
          </p>
          <ul>
            {changes.slice(0, LISTED).map((line) => (
              <li key={bytesIn(line, 'key')}>
                <span class="help">{whatOf(line)}</span> {shown(bytesIn(line, 'key'))}
              </li>
            ))}
          </ul>
          {changes.length > LISTED && <Help>and {plural(changes.length - LISTED, 'other key')}</Help>}
          {isInParts && (
            <p>
              This is too much for one transaction, so it takes several: others may see a part of it
              meanwhile.
            </p>
          )}
          <NoteFields reason={reason} />
          <button type="submit" class="main" disabled={changes.length === 0 || isBusy.value}>
            {isBusy.value ? 'Putting back…' : 'Put back'}
          </button>
        </>
      )}
    </Form>
  );
}

function nameOf(range: Range): string {
  if ('key' in range) return shown(range.key);
  return range.prefix === '' ? 'all keys' : `everything in ${shown(range.prefix)}`;
}

function totalsOf(lines: readonly object[]): string {
  const totals = lines.find((line): line is Totals => 'put' in line && 'deleted' in line);
  if (totals === undefined) return plural(lines.length, 'change');
  return `${plural(totals.put, 'key')} put, ${totals.deleted} deleted, ${totals.same} stay as they are`;
}

function whatOf(line: object): string {
  const type: unknown = Reflect.get(line, 'type') ?? Reflect.get(line, 'do');
  return type === 'delete' ? 'delete' : 'put';
}
