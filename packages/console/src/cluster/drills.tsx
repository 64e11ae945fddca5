/** Runs a drill on a cluster of its own, and shows its verdict. */
import { useSignal } from '@preact/signals';
import { jsonLines } from '../api/streams.js';
import { Button, Form, Help, Problem, Verbatim } from '../parts/basics.js';
import { useAttempt } from '../parts/hooks.js';
import { local } from '../state/local.js';

interface Line {
  readonly progress?: string;
  readonly verdict?: string;
  readonly report?: Readonly<Record<string, unknown>>;
}

const VERDICTS: Readonly<Record<string, string>> = {
  passed: 'Passed: no client lost anything, and nobody saw anything wrong.',
  failed: 'Failed.',
  skipped: 'It cannot run on this machine.',
};

const sentenceLike = (text: string): string => `${text.slice(0, 1).toUpperCase()}${text.slice(1)}.`;

export function Drills() {
  const lines = useSignal<readonly Line[]>([]);
  const { isBusy, problem, run, stop } = useAttempt();
  const chosen = useSignal('');
  const drills = local.value?.drills ?? [];
  const drill = drills.find(({ name }) => name === chosen.value) ?? drills[0];
  if (drill === undefined) return null;
  const play = async (signal: AbortSignal): Promise<void> => {
    lines.value = [];
    for await (const line of jsonLines<Line>('/v1/local', {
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
        A drill breaks a cluster of its own while clients use it, and then checks everything that they saw.
        This cluster is not touched.
      </Help>
      <Form class="actions" onSend={() => run(play)}>
        <select
          name="drill"
          aria-label="Drill"
          onChange={({ currentTarget }) => {
            chosen.value = currentTarget.value;
          }}
        >
          {drills.map(({ name }) => (
            <option key={name} value={name}>
              {name}
            </option>
          ))}
        </select>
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
            .flatMap(({ progress }) => (progress === undefined ? [] : [progress]))
            .slice(-12)
            .join('\n')}
        </Verbatim>
      )}
      {end?.report !== undefined && (
        <details>
          <summary>The report</summary>
          <Verbatim>{JSON.stringify(end.report, null, 2)}</Verbatim>
        </details>
      )}
    </section>
  );
}
