/** The panel that runs drills (fault-injection tests). It is available only on local test clusters. */
import { useSignal } from '@preact/signals';
import { jsonLines } from '../api/streams.js';
import { local } from '../state/local.js';
import { Button, Form, Select } from '../ui/controls.js';
import { useAsyncTask } from '../ui/hooks.js';
import { Help, Problem, Verbatim } from '../ui/text.js';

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

const sentenceLike = (text: string): string => `${text.slice(0, 1).toUpperCase()}${text.slice(1)}.`;

/** Runs a drill on a separate cluster and shows its verdict. */
export function Drills() {
  const lines = useSignal<readonly DrillLine[]>([]);
  const { isBusy, problem, run, stop } = useAsyncTask();
  const chosen = useSignal(0);
  const drills = local.value?.drills ?? [];
  const drill = drills[chosen.value];
  if (drill === undefined) return null;
  const play = async (signal: AbortSignal): Promise<void> => {
    lines.value = [];
    for await (const line of jsonLines<DrillLine>('/v1/local', {
      method: 'POST',
      body: { drill: drill.name },
      signal,
    }))
      lines.value = [...lines.value, line];
  };
  const end = lines.value.find(({ verdict }) => verdict !== undefined);
  return (
    <section class="drills" aria-label="Drills">
      <h2>Drills</h2>
      <Help>
        A drill injects faults into a separate cluster under load, and then checks every response that its
        clients received. This cluster is not affected.
      </Help>
      <Form class="actions" onSend={() => run(play)}>
        <Select
          label="Drill"
          options={drills.map(({ name }) => name)}
          onChoice={(place) => (chosen.value = place)}
        />
        {isBusy.value ? (
          // Two buttons with keys. If one button changed its meaning, a double click would start and stop the
          // drill.
          <Button key="stop" onClick={stop}>
            Stop
          </Button>
        ) : (
          <button key="run" type="submit">
            Run
          </button>
        )}
      </Form>
      <p>{sentenceLike(drill.title)}</p>
      <Problem text={problem.value} />
      {end !== undefined && (
        <p class={`verdict ${end.verdict}`}>
          <b>{VERDICTS[end.verdict ?? ''] ?? end.verdict}</b>
        </p>
      )}
      {lines.value.length > 0 && (
        <Verbatim>
          {lines.value
            .flatMap(({ progress }) => progress ?? [])
            .slice(-12)
            .join('\n')}
        </Verbatim>
      )}
      {end?.report !== undefined && (
        <details>
          <summary>Report</summary>
          <Verbatim>{JSON.stringify(end.report, null, 2)}</Verbatim>
        </details>
      )}
    </section>
  );
}
