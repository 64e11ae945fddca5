/** A kvctl command that the user can copy with a click. */
import { useSignal } from '@preact/signals';
import { members } from '../state/cluster.js';
import { localCluster } from '../state/local.js';
import { session, tokenName } from '../state/session.js';
import { withClusterFlags, type CommandParts } from './command-text.js';
import { Button } from './controls.js';
import { setterOf } from './hooks.js';

/** Displays a command that begins with `kvctl`. A click copies it, including the options that address this cluster. */
export function Command({ text }: { readonly text: string }) {
  const feedback = useSignal('');
  const { start, clusterFlags, rest } = addressToThisCluster(text);
  const copy = async (): Promise<void> => {
    feedback.value = (await copyText(`${start}${clusterFlags}${rest}`))
      ? 'copied'
      : 'select the text to copy it';
    setTimeout(setterOf(feedback, ''), 1500);
  };
  return (
    <Button class="command" title="Copy this command" onClick={() => void copy()}>
      <code>
        {start}
        {clusterFlags !== '' && <span class="connection-flags">{clusterFlags}</span>}
        {rest}
      </code>
      <span aria-live="polite">{feedback.value}</span>
    </Button>
  );
}

/** Returns false if the browser does not allow copying. Without TLS, `clipboard` is available only on localhost. */
async function copyText(text: string): Promise<boolean> {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    const field = document.createElement('textarea');
    field.value = text;
    document.body.append(field);
    field.select();
    const isCopied = document.execCommand('copy');
    field.remove();
    return isCopied;
  }
}

/** Adds the options that make a displayed command connect to this page's cluster. */
function addressToThisCluster(command: string): CommandParts {
  const addresses = members.value.map(({ address }) => address);
  return withClusterFlags(command, {
    endpoints: addresses.length === 0 ? [location.host] : addresses,
    hasTls: location.protocol === 'https:',
    needsToken: session.value.phase === 'token-needed' || tokenName.value !== undefined,
    directory: localCluster.value?.directory ?? '',
  });
}
