/**
 * Renders the protocol board: a column for each slot and election, a row for each replica, and the details of the
 * selected column.
 */
import { type Signal, useSignal } from '@preact/signals';
import { useLayoutEffect, useRef } from 'preact/hooks';
import { Button } from '../ui/controls.js';
import { Help, Term } from '../ui/text.js';
import { clock, plural, shortTime } from '../ui/format.js';
import { setting } from '../ui/hooks.js';
import {
  type Board,
  type Column,
  type ElectionColumn,
  furthest,
  isKeepAlive,
  type Row,
  type SlotColumn,
} from './board.js';
import { electionStory } from './election-text.js';
import { directionOf } from './player.js';
import { STAGES } from './step.js';
import { STAGE_HELP, STAGE_WORDS, valueWord } from './step-text.js';

export interface BoardViewProps {
  readonly board: Board;
  /** The column whose details are shown; empty: the latest slot. */
  readonly picked: Signal<string>;
  /** The replica that acts at the current position of a trace, or 0 for none. */
  readonly active?: number;
  /** How many replicas vote. 0: all that are on the board. */
  readonly voters?: number;
  /** Changes whenever the board does. */
  readonly version: number;
}

function nameOf(column: Column): string {
  return column.type === 'slot' ? `slot ${column.slot}` : `ballot ${column.ballot}`;
}

export function BoardView({ board, picked, active = 0, voters = 0, version }: BoardViewProps) {
  const showsAll = useSignal(false);
  const keepAlives = board.columns.filter(isKeepAlive).length;
  const columns = showsAll.value ? board.columns : board.columns.filter((column) => !isKeepAlive(column));
  const rows = [...board.rows.values()].sort((a, b) => a.id - b.id);
  const latest =
    columns.findLast(({ type }) => type === 'slot') ??
    columns.findLast((column) => column.type === 'election' && column.phase === 'won') ??
    columns.at(-1);
  const leader = rows.find((row) => row.leader === row.id && !row.stopped)?.id ?? 0;
  const shown = columns.find((column) => nameOf(column) === picked.value) ?? latest;
  const scroller = useRef<HTMLDivElement>(null);
  const wasAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (scroller.current !== null && wasAtEnd.current)
      scroller.current.scrollLeft = scroller.current.scrollWidth;
  }, [version]);
  const onScroll = ({ currentTarget: place }: { readonly currentTarget: HTMLDivElement }): void => {
    wasAtEnd.current = place.scrollLeft + place.clientWidth >= place.scrollWidth - 40;
  };
  return (
    <>
      <div class="board" ref={scroller} onScroll={onScroll}>
        <table>
          <thead>
            <tr onKeyDown={moveByKey}>
              <th scope="col">
                <Term help="A position in the replicated log (Raft: log index). All replicas agree on its value.">
                  slot
                </Term>
              </th>
              {columns.map((column) => (
                <th
                  key={nameOf(column)}
                  scope="col"
                  class={`${column.type} ${column === shown ? 'shown' : ''}`}
                >
                  <Button
                    aria-pressed={column === shown}
                    tabIndex={column === shown ? 0 : -1}
                    onClick={setting(picked, nameOf(column))}
                  >
                    <b>{column.type === 'slot' ? column.slot : 'election'}</b>
                    <small>{aboutOf(column)}</small>
                  </Button>
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {rows.map((row) => (
              <tr key={row.id} class={row.id === active ? 'active' : ''}>
                <th scope="row">
                  {row.id}
                  <small>{stateOf(row)}</small>
                </th>
                {columns.map((column) =>
                  column.type === 'slot' ? (
                    <SlotCell key={nameOf(column)} board={board} column={column} id={row.id} />
                  ) : (
                    <ElectionCell key={nameOf(column)} column={column} id={row.id} />
                  ),
                )}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <Legend />
      {keepAlives !== 0 && (
        <label class="keep-alive-toggle">
          <input
            type="checkbox"
            checked={showsAll.value}
            onChange={({ currentTarget }) => {
              showsAll.value = currentTarget.checked;
            }}
          />{' '}
          Also show the {plural(keepAlives, 'slot')} with only client keep-alives
        </label>
      )}
      {shown?.type === 'slot' && <SlotTimes board={board} column={shown} rows={rows} />}
      {shown?.type === 'election' && (
        <ElectionStory column={shown} voters={voters || rows.length} leader={leader} />
      )}
    </>
  );
}

/** Roving focus: only one column is a tab stop, and the arrow keys move to the others. */
function moveByKey(event: KeyboardEvent): void {
  const { target } = event;
  const by = directionOf(event);
  const here = target instanceof Element ? target.closest('th') : null;
  const there = by === -1 ? here?.previousElementSibling : here?.nextElementSibling;
  const button = there?.querySelector('button');
  if (!button || by === undefined) return;
  event.preventDefault();
  button.focus();
  button.click();
}

function aboutOf(column: Column): string {
  if (column.type === 'election') return nameOf(column);
  return column.value === 'noop'
    ? 'no-op'
    : (column.commandSummaries[0] ?? valueWord(column.value, column.commands));
}

function stateOf({ id, leader, stopped, down }: Row): string {
  if (down.size > 0) return `no ${[...down].join(', ')}`;
  return stopped ? 'unreachable' : leader === id ? 'leader' : '';
}

interface SlotCellProps {
  readonly board: Board;
  readonly column: SlotColumn;
  readonly id: number;
}

function SlotCell({ board, column, id }: SlotCellProps) {
  const cell = column.cells.get(id);
  if (board.isUntold(column, id))
    return (
      <td
        class="slot none"
        title={`Replica ${id} has progressed further, but its report is delayed or was lost`}
      >
        <b>not reported</b>
      </td>
    );
  const stage = furthest(cell);
  if (stage === null || cell === undefined) return <td class="slot none" />;
  const since = (cell[stage] ?? 0) - column.at;
  const onDisk =
    cell.durable !== undefined
      ? `on disk after ${shortTime(cell.durable - column.at)}`
      : cell.accepted === undefined
        ? 'its disk has not finished earlier writes'
        : 'its disk has not finished this write';
  return (
    <td class={`slot ${stage}`} title={onDisk}>
      <b>{cell[stage] === undefined ? 'waiting' : STAGE_WORDS[stage]}</b>
      <small>{stage === 'accepted' ? 'not on disk' : shortTime(since)}</small>
      <span class="pips" aria-hidden="true">
        {STAGES.map((each) => (
          <i key={each} class={cell[each] === undefined ? '' : each} />
        ))}
      </span>
    </td>
  );
}

const CANDIDATE = { probing: 'probing', preparing: 'campaigning', won: 'elected', lost: 'lost' } as const;

function ElectionCell({ column, id }: { readonly column: ElectionColumn; readonly id: number }) {
  const promised = column.promises.get(id);
  if (id === column.candidate)
    return (
      <td class="election candidate">
        <b>{CANDIDATE[column.phase]}</b>
        <small>
          {column.phase === 'lost' ? '' : column.wonAt === null ? '…' : shortTime(column.wonAt - column.at)}
        </small>
      </td>
    );
  return (
    <td class={`election ${promised === undefined ? 'none' : 'promised'}`}>
      {promised !== undefined && (
        <>
          <b>promised</b>
          <small>{shortTime(promised - column.at)}</small>
        </>
      )}
    </td>
  );
}

function Legend() {
  return (
    <p class="legend">
      {STAGES.map((stage) => (
        <span key={stage}>
          <i class={stage} /> <Term help={STAGE_HELP[stage]}>{STAGE_WORDS[stage]}</Term>
        </span>
      ))}
      <span>
        <i class="promised" />{' '}
        <Term help="The replica will reject all lower ballots. A candidate with promises from a majority becomes the leader.">
          promised
        </Term>
      </span>
    </p>
  );
}

interface ElectionProps {
  readonly column: ElectionColumn;
  readonly voters: number;
  readonly leader: number;
}

function ElectionStory({ column, voters, leader }: ElectionProps) {
  const { candidate, why, ballot, at } = column;
  return (
    <section class="details">
      <h2>Election at {clock(at)}</h2>
      <p>
        Replica {candidate} campaigned{why === '' ? '' : ` because ${why}`}. Its{' '}
        <Term help="Numbers one attempt to lead (Raft: term). A ballot wins with promises from a majority, not just by being higher.">
          ballot
        </Term>{' '}
        is {ballot}. {electionStory(column, voters, leader)}
      </p>
      <Help>
        A replica that promises ballot {ballot} rejects all lower ballots, and reports the values that it has
        accepted. In each slot, the new leader proposes the reported value with the highest ballot, because it
        may already be chosen.
      </Help>
    </section>
  );
}

interface SlotTimesProps {
  readonly board: Board;
  readonly column: SlotColumn;
  readonly rows: readonly Row[];
}

/** Shows when each replica reached each stage of one slot, on a shared timeline. */
function SlotTimes({ board, column, rows }: SlotTimesProps) {
  const { slot, at, leader, ballot, value, commands, commandSummaries, revision, cells } = column;
  const end = Math.max(at + 0.1, ...[...cells.values()].flatMap((cell) => Object.values(cell)));
  const share = (time: number): string => `${(Math.max(0, time - at) / (end - at)) * 100}%`;
  return (
    <section class="details" aria-label={`Slot ${slot}`}>
      <h2>
        Slot {slot}:{' '}
        {commandSummaries.length > 0 ? commandSummaries.slice(0, 3).join(', ') : valueWord(value, commands)}
        {commandSummaries.length < commands && commandSummaries.length > 0
          ? ` and ${commands - Math.min(3, commandSummaries.length)} more`
          : ''}
      </h2>
      <Help>
        {leader === 0 ? 'First seen' : `Proposed by replica ${leader}`} at {clock(at)}
        {ballot === '' ? '' : `, ballot ${ballot}`}
        {revision === null ? '' : `, revision ${revision}`}. Total time: {shortTime(end - at)}.
      </Help>
      <div class="times" role="table" aria-label="Times after the proposal">
        {rows.map(({ id }) => {
          const cell = cells.get(id) ?? {};
          const missing = board.isUntold(column, id) ? 'not reported' : '–';
          return (
            <div key={id} role="row">
              <span role="rowheader">Replica {id}</span>
              <div class="line" aria-hidden="true">
                {cell.accepted !== undefined && (
                  <i
                    class="writing"
                    style={{
                      left: share(cell.accepted),
                      width: `calc(${share(cell.durable ?? end)} - ${share(cell.accepted)})`,
                    }}
                  />
                )}
                {STAGES.map((stage) =>
                  cell[stage] === undefined ? null : (
                    <i key={stage} class={`mark ${stage}`} style={{ left: share(cell[stage] ?? 0) }} />
                  ),
                )}
              </div>
              <span class="numbers">
                {STAGES.map((stage) => (
                  <span key={stage} role="cell" class={stage}>
                    {STAGE_WORDS[stage]}{' '}
                    {cell[stage] === undefined ? missing : shortTime((cell[stage] ?? 0) - at)}
                  </span>
                ))}
              </span>
            </div>
          );
        })}
      </div>
    </section>
  );
}
