/** Shows the events and pending waits of a job, or its unreceived signals, oldest first. timeline.ts reads them. */
import { escapeForDisplay } from '../api/bytes.js';
import { hrefOfKey } from '../state/route.js';
import { Button } from '../ui/controls.js';
import { count } from '../ui/format.js';
import { ErrorMessage, HelpText } from '../ui/text.js';
import { JobLink, JsonField, Time } from './parts.js';
import type { CallEntry, LatestEntries, TimelineEntry } from './timeline.js';

interface EntryListProps {
  readonly title: string;
  readonly emptyText: string;
  readonly list: LatestEntries;
  readonly onShowMore: () => void;
}

export function EntryList({
  title,
  emptyText,
  list: { entries, total, problem },
  onShowMore,
}: EntryListProps) {
  return (
    <section class="job-section" aria-label={title}>
      <h2>{title}</h2>
      {problem !== undefined && <ErrorMessage text={problem} />}
      {total > entries.length && (
        <Button onClick={onShowMore}>Show earlier entries ({count(total - entries.length)} more)</Button>
      )}
      {total === 0 ? (
        problem === undefined && <HelpText>{emptyText}</HelpText>
      ) : (
        <ol class="job-timeline">
          {entries.map((entry, index) => (
            <li key={`${total - entries.length + index} ${entry.name}`} class={statusOf(entry)}>
              <small class="help">
                {entry.atMs === undefined ? 'time unknown' : <Time ms={entry.atMs} />}
              </small>
              <div>
                <Entry entry={entry} />
              </div>
            </li>
          ))}
        </ol>
      )}
    </section>
  );
}

function statusOf(entry: TimelineEntry): 'ended' | 'pending' | 'failed' {
  if (entry.kind === 'malformed') return 'failed';
  if (entry.kind === 'signal' || entry.outcome === undefined || entry.outcome === 'retrying')
    return 'pending';
  return ['signal', 'timeout', 'done'].includes(entry.outcome) ? 'ended' : 'failed';
}

function Entry({ entry }: { readonly entry: TimelineEntry }) {
  const name = escapeForDisplay(entry.name);
  switch (entry.kind) {
    case 'call':
      return entry.type === 'cancel' ? <p>Cancellation requested</p> : <Call entry={entry} />;
    case 'malformed':
      return (
        <p>
          Malformed record <a href={hrefOfKey(entry.key)}>{name}</a>
        </p>
      );
    case 'signal':
      return (
        <>
          <p>
            Signal <b>{name}</b>
          </p>
          <JsonField name="data" json={entry.value} />
        </>
      );
  }
}

const CAPTIONS: Readonly<Record<string, string>> = {
  step: 'Step',
  transaction: 'Transaction',
  sleep: 'Sleep',
  signal: 'Wait',
  child: 'Call',
};

const OUTCOMES: ReadonlyMap<string, string> = new Map([
  ['signal', 'received'],
  ['timeout', 'timed out'],
  ['done', 'done'],
  ['failed', 'failed'],
  ['retrying', 'failed, and will be retried'],
  ['canceled', 'canceled'],
  ['duplicate', 'not added, because its id was taken'],
]);

/** Empty for a step that has succeeded at once. */
function outcomeText({ type, outcome, attempt }: CallEntry): string {
  if (outcome === undefined) return 'pending';
  if (type === 'sleep') return 'ended';
  const text = OUTCOMES.get(outcome) ?? 'ended';
  if (attempt !== undefined) return `attempt ${attempt}: ${text}`;
  return outcome === 'done' && type !== 'child' ? '' : text;
}

function Call({ entry }: { readonly entry: CallEntry }) {
  const { type, name, signal, child, untilMs, value, error } = entry;
  const outcome = outcomeText(entry);
  return (
    <>
      <p>
        {CAPTIONS[type]} <b>{escapeForDisplay(name)}</b>
        {signal !== undefined && ` for the signal ${escapeForDisplay(signal)}`}
        {child !== undefined && (
          <>
            , child job <JobLink job={child} withQueue />
          </>
        )}
      </p>
      {outcome !== '' && (
        <small class="help">
          {outcome}
          {untilMs !== undefined && (
            <>
              , {type === 'sleep' ? 'ends' : 'times out'} <Time ms={untilMs} />
            </>
          )}
        </small>
      )}
      <JsonField name={type === 'signal' ? 'data' : 'result'} json={value} />
      <JsonField name="error" json={error} />
    </>
  );
}
