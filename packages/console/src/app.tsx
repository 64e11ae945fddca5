/** The console's application shell: the header, the login form, and the view selected by the URL. */
import { useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { ClusterView } from './cluster/cluster-view.js';
import { CoordinationView } from './coordination/coordination-view.js';
import { DataView } from './data/data-view.js';
import { Command } from './ui/command.js';
import { Button, Field, Form } from './ui/controls.js';
import { Empty, Help, Problem } from './ui/text.js';
import { HelpBubble } from './ui/tooltip.js';
import { useUntilAborted } from './ui/hooks.js';
import { ThemeButton } from './ui/theme.js';
import { whileVisible } from './ui/page-visibility.js';
import { ProtocolView } from './protocol/protocol-view.js';
import { LearnView } from './learn/learn-view.js';
import { follow, problems } from './state/cluster.js';
import { hrefOf, route } from './state/route.js';
import { isAdmin, session, logIn, tokenName } from './state/session.js';
import { Notices, Announcer } from './notices.js';

interface View {
  readonly name: string;
  readonly title: string;
  readonly needsAdmin: boolean;
  readonly show: () => preact.JSX.Element;
}

const VIEWS: readonly [View, ...View[]] = [
  { name: 'cluster', title: 'Cluster', needsAdmin: false, show: ClusterView },
  { name: 'protocol', title: 'Protocol', needsAdmin: true, show: ProtocolView },
  { name: 'data', title: 'Data', needsAdmin: false, show: DataView },
  { name: 'coordination', title: 'Coordination', needsAdmin: true, show: CoordinationView },
  { name: 'learn', title: 'Learn', needsAdmin: false, show: LearnView },
];

export function App() {
  const now = session.value;
  if (now.phase === 'asking') return <p class="connecting">Connecting…</p>;
  if (now.phase === 'token-needed') return <LogIn refusal={now.refusal} />;
  return <Shell problem={now.problem} />;
}

function Shell({ problem }: { readonly problem: string }) {
  const admin = isAdmin.value;
  useUntilAborted((signal) => whileVisible(signal, follow), [admin]);
  const offered = VIEWS.filter(({ needsAdmin }) => admin || !needsAdmin);
  const view = VIEWS.find(({ name }) => name === route.value.view) ?? VIEWS[0];
  useEffect(() => {
    document.title = `${view.title} · kvd`;
  }, [view]);
  return (
    <>
      <Header views={offered} now={view.name} />
      <main id="main">
        <Notices />
        <Problem text={problem} />
        {offered.includes(view) ? (
          <view.show key={view.name} />
        ) : (
          <section>
            <h1>{view.title}</h1>
            <Empty>This view requires an admin token.</Empty>
          </section>
        )}
      </main>
      <Announcer />
      <HelpBubble />
    </>
  );
}

function Header({ views, now }: { readonly views: readonly View[]; readonly now: string }) {
  const alarms = problems.value.filter(({ severity }) => severity !== 'note').length;
  const isAlarm = problems.value.some(({ severity }) => severity === 'alarm');
  return (
    <header class="app-header">
      <a class="brand" href={hrefOf('cluster')}>
        kvd
      </a>
      <nav aria-label="Views">
        {views.map(({ name, title }) => (
          <a key={name} href={hrefOf(name)} aria-current={name === now ? 'page' : undefined}>
            {title}
            {name === 'cluster' && alarms > 0 && (
              <span class={isAlarm ? 'badge alarm' : 'badge warning'}>{alarms}</span>
            )}
          </a>
        ))}
      </nav>
      {tokenName.value !== undefined && (
        <span class="account">
          {tokenName.value}
          <Button class="quiet" onClick={() => void logIn('')}>
            Log out
          </Button>
        </span>
      )}
      <ThemeButton />
    </header>
  );
}

/** The login form, shown if the cluster requires a token. */
function LogIn({ refusal }: { readonly refusal: string }) {
  const text = useSignal('');
  return (
    <main class="log-in">
      <Form onSend={() => logIn(text.value)}>
        <h1>This cluster requires a token</h1>
        <label for="token">Token</label>
        <Field id="token" type="password" autocomplete="off" autofocus placeholder="kvd_…" text={text} />
        <Problem text={refusal} />
        <button type="submit" class="primary" disabled={text.value.trim() === ''}>
          Log in
        </button>
        <Help>
          The token's permissions determine what you can read and write. It is stored until this tab is
          closed. An admin can create a token with:
        </Help>
        <Command text="kvctl token create NAME --read PREFIX" />
      </Form>
    </main>
  );
}
