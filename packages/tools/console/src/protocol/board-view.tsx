/**
 * Renders the protocol board, the table in the web console that shows Paxos at work. It has a row for each replica and
 * a column for each log slot and each election. Details of the selected column appear below the table.
 *
 * A slot's cell shows the stage that the replica has reached (accepted, durable on disk, chosen, applied) and how long
 * after the proposal. An election's cell shows whether the replica campaigned or promised. The data is a `Board`
 * (board.ts), built from the live cluster or from a recorded simulator run (a trace). Replica id 0 means none.
 */
import { type Signal, useSignal } from '@preact/signals';
import { useLayoutEffect, useRef } from 'preact/hooks';
import { Button } from '../ui/controls.js';
import { HelpText, Term } from '../ui/text.js';
import { formatTime, plural, formatLatency } from '../ui/format.js';
import { setterOf } from '../ui/hooks.js';
import {
  type Board,
  type Column,
  type ElectionColumn,
  stageOf,
  isKeepAlive,
  type BoardRow,
  type SlotColumn,
} from './board.js';
import { describeElection } from './election-text.js';
import { directionOf } from './player.js';
import { STAGES } from './step.js';
import { STAGE_HELP, STAGE_LABELS, describeValue } from './step-text.js';

export interface BoardViewProps {
  readonly board: Board;
  /** The column whose details are shown, named as by nameOf(). Empty selects the latest slot. */
  readonly selected: Signal<string>;
  /** The replica that acts at the current position of a trace, or 0 for none. */
  readonly active?: number;
  /** The number of voters. 0 means all replicas on the board. */
  readonly voters?: number;
  /** Changes whenever the board does. */
  readonly version: number;
}

function nameOf(column: Column): string {
  return column.type === 'slot' ? `slot ${column.slot}` : `ballot ${column.ballot}`;
}

export function BoardView({ board, selected, active = 0, voters = 0, version }: BoardViewProps) {
  // Slots that only keep client sessions and leases alive are hidden by default, as they would crowd out the rest.
  const showsKeepAlives = useSignal(false);
  const keepAlives = board.columns.filter(isKeepAlive).length;
  const columns = showsKeepAlives.value
    ? board.columns
    : board.columns.filter((column) => !isKeepAlive(column));
  const rows = [...board.rows.values()].sort((a, b) => a.id - b.id);
  const latest =
    columns.findLast(({ type }) => type === 'slot') ??
    columns.findLast((column) => column.type === 'election' && column.phase === 'won') ??
    columns.at(-1);
  const leader = rows.find((row) => row.leader === row.id && !row.stopped)?.id ?? 0;
  const selectedColumn = columns.find((column) => nameOf(column) === selected.value) ?? latest;
  const scroller = useRef<HTMLDivElement>(null);
  // Keep scrolling to the newest column, unless the user has scrolled more than 40 pixels away from the end.
  const wasAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (scroller.current !== null && wasAtEnd.current)
      scroller.current.scrollLeft = scroller.current.scrollWidth;
  }, [version]);
  const onScroll = ({ currentTarget: element }: { readonly currentTarget: HTMLDivElement }): void => {
    wasAtEnd.current = element.scrollLeft + element.clientWidth >= element.scrollWidth - 40;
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
                  class={`${column.type} ${column === selectedColumn ? 'shown' : ''}`}
                >
                  <Button
                    aria-pressed={column === selectedColumn}
                    tabIndex={column === selectedColumn ? 0 : -1}
                    onClick={setterOf(selected, nameOf(column))}
                  >
                    <b>{column.type === 'slot' ? column.slot : 'election'}</b>
                    <small>{summaryOf(column)}</small>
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
            checked={showsKeepAlives.value}
            onChange={({ currentTarget }) => {
              showsKeepAlives.value = currentTarget.checked;
            }}
          />{' '}
          Also show the {plural(keepAlives, 'slot')} with only client keep-alives
        </label>
      )}
      {selectedColumn?.type === 'slot' && <SlotTimes board={board} column={selectedColumn} rows={rows} />}
      {selectedColumn?.type === 'election' && (
        <ElectionDetails column={selectedColumn} voters={voters || rows.length} leader={leader} />
      )}
    </>
  );
}

/** Roving focus: only one column is a tab stop, and the arrow keys move to the others. */
function moveByKey(event: KeyboardEvent): void {
  const { target } = event;
  const direction = directionOf(event);
  const currentHeader = target instanceof Element ? target.closest('th') : null;
  const nextHeader =
    direction === -1 ? currentHeader?.previousElementSibling : currentHeader?.nextElementSibling;
  const button = nextHeader?.querySelector('button');
  if (!button || direction === undefined) return;
  event.preventDefault();
  button.focus();
  button.click();
}

/** The caption of a column, such as `put greeting` or `ballot 2.3`. */
function summaryOf(column: Column): string {
  if (column.type === 'election') return nameOf(column);
  return column.value === 'noop'
    ? 'no-op'
    : (column.commandSummaries[0] ?? describeValue(column.value, column.commands));
}

/** The caption of a row. `down` holds the Paxos roles killed by fault injection, shown as in `no acceptor`. */
function stateOf({ id, leader, stopped, down }: BoardRow): string {
  if (down.size > 0) return `no ${[...down].join(', ')}`;
  return stopped ? 'unreachable' : leader === id ? 'leader' : '';
}

interface SlotCellProps {
  readonly board: Board;
  readonly column: SlotColumn;
  readonly id: number;
}

/** One replica's progress in one slot. `cell` maps each stage that it has reached to the time, in ms. */
function SlotCell({ board, column, id }: SlotCellProps) {
  const cell = column.cells.get(id);
  if (board.isUnreported(column, id))
    return (
      <td
        class="slot none"
        title={`Replica ${id} has progressed further, but its report is delayed or was lost`}
      >
        <b>not reported</b>
      </td>
    );
  const stage = stageOf(cell);
  if (stage === null || cell === undefined) return <td class="slot none" />;
  const elapsedMs = (cell[stage] ?? 0) - column.at;
  const onDisk =
    cell.durable !== undefined
      ? `on disk after ${formatLatency(cell.durable - column.at)}`
      : cell.accepted === undefined
        ? 'its disk has not finished earlier writes'
        : 'its disk has not finished this write';
  return (
    <td class={`slot ${stage}`} title={onDisk}>
      <b>{cell[stage] === undefined ? 'waiting' : STAGE_LABELS[stage]}</b>
      <small>{stage === 'accepted' ? 'not on disk' : formatLatency(elapsedMs)}</small>
      <span class="pips" aria-hidden="true">
        {STAGES.map((each) => (
          <i key={each} class={cell[each] === undefined ? '' : each} />
        ))}
      </span>
    </td>
  );
}

/** Labels by election phase. `probing` is Raft's pre-vote, and `preparing` is phase 1 of Paxos. */
const CANDIDATE_LABELS = {
  probing: 'probing',
  preparing: 'campaigning',
  won: 'elected',
  lost: 'lost',
} as const;

function ElectionCell({ column, id }: { readonly column: ElectionColumn; readonly id: number }) {
  const promised = column.promises.get(id);
  if (id === column.candidate)
    return (
      <td class="election candidate">
        <b>{CANDIDATE_LABELS[column.phase]}</b>
        <small>
          {column.phase === 'lost'
            ? ''
            : column.wonAt === null
              ? '…'
              : formatLatency(column.wonAt - column.at)}
        </small>
      </td>
    );
  return (
    <td class={`election ${promised === undefined ? 'none' : 'promised'}`}>
      {promised !== undefined && (
        <>
          <b>promised</b>
          <small>{formatLatency(promised - column.at)}</small>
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
          <i class={stage} /> <Term help={STAGE_HELP[stage]}>{STAGE_LABELS[stage]}</Term>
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

function ElectionDetails({ column, voters, leader }: ElectionProps) {
  const { candidate, why, ballot, at } = column;
  return (
    <section class="details">
      <h2>Election at {formatTime(at)}</h2>
      <p>
        Replica {candidate} campaigned{why === '' ? '' : ` because ${why}`}. Its{' '}
        <Term help="Numbers one attempt to lead (Raft: term). A ballot wins with promises from a majority, not just by being higher.">
          ballot
        </Term>{' '}
        is {ballot}. {describeElection(column, voters, leader)}
      </p>
      <HelpText>
        A replica that promises ballot {ballot} rejects all lower ballots, and reports the values that it has
        accepted. In each slot, the new leader proposes the reported value with the highest ballot, because it
        may already be chosen.
      </HelpText>
    </section>
  );
}

interface SlotTimesProps {
  readonly board: Board;
  readonly column: SlotColumn;
  readonly rows: readonly BoardRow[];
}

/** Shows when each replica reached each stage of one slot, on a shared timeline. */
function SlotTimes({ board, column, rows }: SlotTimesProps) {
  const { slot, at, leader, ballot, value, commands, commandSummaries, revision, cells } = column;
  // The time of the last event. At least 0.1 ms after the start, so that offsetPercent() never divides by zero.
  const end = Math.max(at + 0.1, ...[...cells.values()].flatMap((cell) => Object.values(cell)));
  const offsetPercent = (time: number): string => `${(Math.max(0, time - at) / (end - at)) * 100}%`;
  return (
    <section class="details" aria-label={`Slot ${slot}`}>
      <h2>
        Slot {slot}:{' '}
        {commandSummaries.length > 0
          ? commandSummaries.slice(0, 3).join(', ')
          : describeValue(value, commands)}
        {commandSummaries.length < commands && commandSummaries.length > 0
          ? ` and ${commands - Math.min(3, commandSummaries.length)} more`
          : ''}
      </h2>
      <HelpText>
        {leader === 0 ? 'First seen' : `Proposed by replica ${leader}`} at {formatTime(at)}
        {ballot === '' ? '' : `, ballot ${ballot}`}
        {revision === null ? '' : `, revision ${revision}`}. Total time: {formatLatency(end - at)}.
      </HelpText>
      <div class="times" role="table" aria-label="Times after the proposal">
        {rows.map(({ id }) => {
          const cell = cells.get(id) ?? {};
          const missing = board.isUnreported(column, id) ? 'not reported' : '–';
          return (
            <div key={id} role="row">
              <span role="rowheader">Replica {id}</span>
              <div class="line" aria-hidden="true">
                {cell.accepted !== undefined && (
                  <i
                    class="writing"
                    style={{
                      left: offsetPercent(cell.accepted),
                      width: `calc(${offsetPercent(cell.durable ?? end)} - ${offsetPercent(cell.accepted)})`,
                    }}
                  />
                )}
                {STAGES.map((stage) =>
                  cell[stage] === undefined ? null : (
                    <i
                      key={stage}
                      class={`mark ${stage}`}
                      style={{ left: offsetPercent(cell[stage] ?? 0) }}
                    />
                  ),
                )}
              </div>
              <span class="numbers">
                {STAGES.map((stage) => (
                  <span key={stage} role="cell" class={stage}>
                    {STAGE_LABELS[stage]}{' '}
                    {cell[stage] === undefined ? missing : formatLatency((cell[stage] ?? 0) - at)}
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
