/**
 * The console's panel for running drills. A drill starts a separate cluster, injects faults under load, and checks the
 * responses that clients received. The panel appears only on a local test cluster (one that runs on a single machine
 * and allows fault injection), whose replicas run the drill and stream its progress.
 */
import { useSignal } from '@preact/signals';
import { jsonLines } from '../api/streams.js';
import { localCluster } from '../state/local.js';
import { Button, Form, Select } from '../ui/controls.js';
import { useAsyncTask } from '../ui/hooks.js';
import { HelpText, ErrorMessage, Preformatted } from '../ui/text.js';

/** A line of a drill's streamed response: either progress, or the final verdict and report. */
interface DrillLine {
  readonly progress?: string;
  readonly verdict?: string;
  readonly report?: Readonly<Record<string, unknown>>;
}

const VERDICTS: Readonly<Record<string, string>> = {
  passed: 'Passed: no write was lost and no invariant was violated.',
  failed: 'Failed.',
  skipped: 'Skipped: this drill cannot run on this machine.',
};

const asSentence = (text: string): string => `${text.slice(0, 1).toUpperCase()}${text.slice(1)}.`;

/** Runs a drill on a separate cluster and shows its verdict. */
export function DrillsPanel() {
  const lines = useSignal<readonly DrillLine[]>([]);
  const { isBusy, errorMessage, run, stop } = useAsyncTask();
  const selectedIndex = useSignal(0);
  const drills = localCluster.value?.drills ?? [];
  const drill = drills[selectedIndex.value];
  if (drill === undefined) return null;
  const runDrill = async (signal: AbortSignal): Promise<void> => {
    lines.value = [];
    for await (const line of jsonLines<DrillLine>('/v1/local', {
      method: 'POST',
      body: { drill: drill.name },
      signal,
    }))
      lines.value = [...lines.value, line];
  };
  const finalLine = lines.value.find(({ verdict }) => verdict !== undefined);
  return (
    <section class="drills" aria-label="Drills">
      <h2>Drills</h2>
      <HelpText>
        A drill injects faults into a separate cluster under load, and then checks every response that its
        clients received. This cluster is not affected.
      </HelpText>
      <Form class="actions" onSend={() => run(runDrill)}>
        <Select
          label="Drill"
          options={drills.map(({ name }) => name)}
          onSelect={(index) => (selectedIndex.value = index)}
        />
        {isBusy.value ? (
          // Distinct keys make these two separate DOM elements. Otherwise a double click on Run would also hit Stop.
          <Button key="stop" onClick={stop}>
            Stop
          </Button>
        ) : (
          <button key="run" type="submit">
            Run
          </button>
        )}
      </Form>
      <p>{asSentence(drill.title)}</p>
      <ErrorMessage text={errorMessage.value} />
      {finalLine !== undefined && (
        <p class={`verdict ${finalLine.verdict}`}>
          <b>{VERDICTS[finalLine.verdict ?? ''] ?? finalLine.verdict}</b>
        </p>
      )}
      {lines.value.length > 0 && (
        <Preformatted>
          {lines.value
            .flatMap(({ progress }) => progress ?? [])
            .slice(-12)
            .join('\n')}
        </Preformatted>
      )}
      {finalLine?.report !== undefined && (
        <details>
          <summary>Report</summary>
          <Preformatted>{JSON.stringify(finalLine.report, null, 2)}</Preformatted>
        </details>
      )}
    </section>
  );
}
