/**
 * The Protocol view of kvd's web console, which shows Paxos at work. Its data are steps: protocol events such as
 * "replica 2 accepted slot 7". By default it shows the live cluster, as a table of log slots by replica (the board).
 * The user can instead open a `Trace`, a file with the steps of a simulator run, and replay it.
 */
import { useSignal } from '@preact/signals';
import { call, errorMessageOf } from '../api/call.js';
import { Writer } from '../api/writer.js';
import { FaultButtons } from '../faults/fault-buttons.js';
import { Button } from '../ui/controls.js';
import { EmptyState, HelpText, ErrorMessage } from '../ui/text.js';
import { setterOf, useAsyncTask } from '../ui/hooks.js';
import { PartitionButtons, ActivePartitions } from '../faults/partition-buttons.js';
import { isStreamingSteps, members, voters } from '../state/cluster.js';
import { localCluster } from '../state/local.js';
import { BoardView } from './board-view.js';
import { RequestTraceView } from './follow-view.js';
import { board, isFrozen, recentSteps, version } from './live-board.js';
import { SequenceDiagram } from './sequence-diagram.js';
import { readTrace, type Trace } from './trace.js';
import { TraceView } from './trace-view.js';

/** The key that the page writes for a demonstration request. No application uses this name. */
const DEMO_KEY = 'kvd/console/hello';

export function ProtocolView() {
  const trace = useSignal<Trace | null>(null);
  const { errorMessage, run } = useAsyncTask();
  const open = (file: File | undefined): void => {
    if (file === undefined) return;
    run(async () => {
      try {
        trace.value = readTrace(await file.text(), file.name);
      } catch (error) {
        throw new Error(`cannot open ${file.name}: ${errorMessageOf(error)}`);
      }
    });
  };
  const onDrop = (event: DragEvent): void => {
    event.preventDefault();
    open(event.dataTransfer?.files[0]);
  };
  return (
    <div class="protocol" onDragOver={(event) => event.preventDefault()} onDrop={onDrop}>
      <ErrorMessage text={errorMessage.value} />
      {trace.value === null ? (
        <LiveView />
      ) : (
        <TraceView key={trace.value.name} trace={trace.value} onClose={setterOf(trace, null)} />
      )}
      <label class="open-trace">
        <span>
          To replay a simulator trace, drop the file here or select it.{' '}
          <code>kvd-sim --seed N --trace-file FILE</code> writes one.
        </span>
        <input type="file" onChange={({ currentTarget }) => open(currentTarget.files?.[0])} />
      </label>
    </div>
  );
}

/** The live board, with buttons to follow ("trace") a single request, freeze the display, and inject faults. */
function LiveView() {
  const ids = members.value.map(({ id }) => id);

  // The board column whose details are shown. Empty selects the latest slot.
  const selected = useSignal('');
  /** Incremented for each followed request and used as a Preact key, to reset the panel. 0 closes the panel. */
  const traceCount = useSignal(0);
  const isDiagramOpen = useSignal(false);
  // The key whose next request is followed. Empty means any key.
  const requestKey = useSignal('');
  const { errorMessage, run } = useAsyncTask();
  // Sends a demonstration request, and follows it.
  const request = (method: 'PUT' | 'GET'): void => {
    traceCount.value += 1;
    requestKey.value = DEMO_KEY;
    const body = new TextEncoder().encode(new Date().toISOString());
    const path = `/v1/kv/${DEMO_KEY}`;
    // Each click is meant as another write, so none shares the writer of an earlier one.
    run(() => (method === 'PUT' ? new Writer().send([], { method, path, body }) : call(path)));
  };
  return (
    <>
      <header class="title">
        <h1>How the replicas agree</h1>
        <HelpText>
          The leader assigns each write to the next slot of the replicated log. A write is chosen once a
          majority of the replicas have it on disk.
        </HelpText>
      </header>
      <div class="actions">
        <Button
          class="primary"
          disabled={!isStreamingSteps.value}
          title={`Writes the current time to the key ${DEMO_KEY}, and traces the request`}
          onClick={() => request('PUT')}
        >
          Trace a write
        </Button>
        <Button
          disabled={!isStreamingSteps.value}
          title={`Reads the key ${DEMO_KEY}, and traces the request`}
          onClick={() => request('GET')}
        >
          Trace a read
        </Button>
        <Button
          onClick={() => {
            traceCount.value += 1;
            requestKey.value = '';
          }}
        >
          Trace the next request
        </Button>
        <Button aria-pressed={isFrozen.value} onClick={setterOf(isFrozen, !isFrozen.value)}>
          {isFrozen.value ? 'Unfreeze' : 'Freeze'}
        </Button>
      </div>
      <ErrorMessage text={errorMessage.value} />
      {traceCount.value !== 0 && (
        <RequestTraceView
          key={traceCount.value}
          ids={ids}
          requestKey={requestKey.value}
          onClose={setterOf(traceCount, 0)}
        />
      )}
      <ActivePartitions />
      <FaultInjectionPanel ids={ids} />
      {board.columns.length === 0 ? (
        <EmptyState>
          No activity since this page was opened. Write a key to see the protocol in action.
        </EmptyState>
      ) : (
        <BoardView board={board} selected={selected} voters={voters.value.length} version={version.value} />
      )}
      <details onToggle={({ currentTarget }) => (isDiagramOpen.value = currentTarget.open)}>
        <summary>Sequence diagram of the latest steps</summary>
        {isDiagramOpen.value && <SequenceDiagram ids={ids} steps={[...recentSteps]} />}
      </details>
    </>
  );
}

/** Fault injection buttons, for watching how the protocol reacts. Only on a local test cluster. */
function FaultInjectionPanel({ ids }: { readonly ids: readonly number[] }) {
  if (localCluster.value === null) return null;
  return (
    <details class="fault-panel">
      <summary>Inject faults</summary>
      {ids.map((id) => (
        <div key={id} role="group" aria-label={`Replica ${id}`}>
          <b>Replica {id}</b>
          <FaultButtons id={id} />
        </div>
      ))}
      <PartitionButtons ids={ids} />
    </details>
  );
}
