/** Shows the steps and waits of a job, or its unreceived signals, oldest first. timeline.ts reads them. */
import { escapeForDisplay } from '../api/bytes.js';
import { hrefOfKey } from '../state/route.js';
import { Button } from '../ui/controls.js';
import { count } from '../ui/format.js';
import { HelpText } from '../ui/text.js';
import { JobLink, JsonField, Time } from './parts.js';
import type { LatestEntries, TimelineEntry, WaitEntry } from './timeline.js';

interface EntryListProps {
  readonly title: string;
  readonly emptyText: string;
  readonly list: LatestEntries;
  readonly onShowMore: () => void;
}

export function EntryList({ title, emptyText, list: { entries, total }, onShowMore }: EntryListProps) {
  return (
    <section class="job-section" aria-label={title}>
      <h2>{title}</h2>
      {total > entries.length && (
        <Button onClick={onShowMore}>Show earlier entries ({count(total - entries.length)} more)</Button>
      )}
      {total === 0 ? (
        <HelpText>{emptyText}</HelpText>
      ) : (
        <ol class="job-timeline">
          {entries.map((entry) => (
            <li key={`${entry.key} ${entry.name}`} class={statusOf(entry)}>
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
  if (entry.kind === 'step') return 'ended';
  if (entry.kind === 'signal') return 'pending';
  if (entry.kind !== 'wait') return 'failed';
  if (entry.outcome === undefined) return 'pending';
  return ['signal', 'timeout', 'done'].includes(entry.outcome) ? 'ended' : 'failed';
}

function Entry({ entry }: { readonly entry: TimelineEntry }) {
  const name = escapeForDisplay(entry.name);
  switch (entry.kind) {
    case 'wait':
      return <Wait wait={entry} />;
    case 'malformed':
      return (
        <p>
          Malformed record <a href={hrefOfKey(entry.key)}>{name}</a>
        </p>
      );
    case 'step':
    case 'signal':
      return (
        <>
          <p>
            {entry.kind === 'step' ? 'Step' : 'Signal'} <b>{name}</b>
          </p>
          <JsonField name={entry.kind === 'step' ? 'result' : 'data'} json={entry.value} />
        </>
      );
  }
}

/** For each outcome of a wait: how to say it, and what its value is. */
const OUTCOMES: ReadonlyMap<string, { readonly text: string; readonly valueName?: string }> = new Map([
  ['signal', { text: 'received', valueName: 'data' }],
  ['timeout', { text: 'timed out' }],
  ['done', { text: 'done', valueName: 'result' }],
  ['failed', { text: 'failed', valueName: 'error' }],
  ['canceled', { text: 'canceled' }],
  ['duplicate', { text: 'not added, because its id was taken' }],
]);

function Wait({ wait }: { readonly wait: WaitEntry }) {
  const { name, signal, child, untilMs, outcome, endMs, value } = wait;
  // The record of an ended wait omits what it waited for if its value is very large, so the outcome also counts.
  const isSleep = signal === undefined && child === undefined && (outcome ?? 'timeout') === 'timeout';
  const ending = outcome === undefined ? undefined : (OUTCOMES.get(outcome) ?? { text: 'ended' });
  return (
    <>
      <p>
        {isSleep ? 'Sleep' : child === undefined ? 'Wait' : 'Call'} <b>{escapeForDisplay(name)}</b>
        {signal !== undefined && ` for the signal ${escapeForDisplay(signal)}`}
        {child !== undefined && (
          <>
            , child job <JobLink job={child} withQueue />
          </>
        )}
      </p>
      <small class="help">
        {ending === undefined ? 'pending' : isSleep ? 'ended' : ending.text}
        {ending === undefined && untilMs !== undefined && (
          <>
            , {isSleep ? 'ends' : 'times out'} <Time ms={untilMs} />
          </>
        )}
        {endMs !== undefined && (
          <>
            {' '}
            <Time ms={endMs} />
          </>
        )}
      </small>
      <JsonField name={ending?.valueName ?? 'value'} json={value} />
    </>
  );
}
