/** Two panels of the console's Coordination view: journals (append-only logs) and groups (sets of live clients). */
import { escapeForDisplay } from '../api/bytes.js';
import { count, plural } from '../ui/format.js';
import type { Listing } from './member-keys.js';
import { Panel } from './panel.js';
import type { GroupSummary, JournalSummary } from './system-keyspace.js';

interface FilteredProps<T> {
  readonly all: T;
  readonly filter: string;
}

export function Journals({ all, filter }: FilteredProps<readonly JournalSummary[]>) {
  return (
    <Panel
      title="Journals"
      help="Append-only logs. All clients read the entries in the same order."
      command="kvctl journal append NAME VALUE"
      filter={filter}
    >
      {all.map(({ name, last }) => (
        <li key={name}>
          <b>{name}</b>
          <span>last entry: {count(last)}</span>
        </li>
      ))}
    </Panel>
  );
}

export function Groups({ all, filter }: FilteredProps<Listing<GroupSummary>>) {
  return (
    <Panel
      title="Groups"
      help="Group membership. A client leaves the group when its lease expires."
      command="kvctl scan kvd/group/"
      filter={filter}
      isComplete={all.isComplete}
    >
      {all.items.map(({ name, members }) => (
        <li key={name}>
          <b>{escapeForDisplay(name)}</b>
          <span>
            {plural(members.length, 'member')}:{' '}
            {members.map((value) => escapeForDisplay(value) || 'no name').join(', ')}
          </span>
        </li>
      ))}
    </Panel>
  );
}
