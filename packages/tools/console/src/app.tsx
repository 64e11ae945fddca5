/** The root component of the console, kvd's web UI: the header, the login form, and the view selected by the URL. */
import { useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { token } from './api/call.js';
import { ClusterView } from './cluster/cluster-view.js';
import { CoordinationView } from './coordination/coordination-view.js';
import { DataView } from './data/data-view.js';
import { JobsView } from './jobs/jobs-view.js';
import { QUEUES_PREFIX } from './jobs/paths.js';
import { Command } from './ui/command.js';
import { Button, TextField, Form } from './ui/controls.js';
import { EmptyState, HelpText, ErrorMessage } from './ui/text.js';
import { Tooltip } from './ui/tooltip.js';
import { useAbortableEffect } from './ui/hooks.js';
import { ThemeButton } from './ui/theme.js';
import { whileVisible } from './ui/page-visibility.js';
import { ProtocolView } from './protocol/protocol-view.js';
import { LearnView } from './learn/learn-view.js';
import { followCluster, problems } from './state/cluster.js';
import { hrefOf, route } from './state/route.js';
import { isAdmin, mayBrowse, session, logIn, logOut, tokenName } from './state/session.js';
import { Notices, Announcer } from './notices.js';

interface View {
  readonly name: string;
  readonly title: string;
  readonly needsAdmin: boolean;
  /** The view is left out of the navigation if the token may read no key with this prefix. */
  readonly keyPrefix?: string;
  readonly Component: () => preact.JSX.Element;
}

/** The views in navigation order. The first is shown if the URL names none of them. */
const VIEWS: readonly [View, ...View[]] = [
  { name: 'cluster', title: 'Cluster', needsAdmin: false, Component: ClusterView },
  { name: 'protocol', title: 'Protocol', needsAdmin: true, Component: ProtocolView },
  { name: 'data', title: 'Data', needsAdmin: false, Component: DataView },
  { name: 'jobs', title: 'Jobs', needsAdmin: false, keyPrefix: QUEUES_PREFIX, Component: JobsView },
  { name: 'coordination', title: 'Coordination', needsAdmin: true, Component: CoordinationView },
  { name: 'learn', title: 'Learn', needsAdmin: false, Component: LearnView },
];

export function App() {
  const current = session.value;
  // `asking`: the replica has not yet said whether a token is needed.
  if (current.phase === 'asking' || current.phase === 'leaving') return <p class="connecting">Connecting…</p>;
  if (current.phase === 'token-needed') return <LogIn refusal={current.loginError} />;
  return <Shell problem={current.problem} />;
}

/** The page after login. `problem` is the error message if the token's permissions could not be read. */
function Shell({ problem }: { readonly problem: string }) {
  const admin = isAdmin.value;
  // Monitors the cluster while the tab is visible. Restarts when `admin` changes, since an admin sees all replicas.
  useAbortableEffect((signal) => whileVisible(signal, followCluster), [admin]);
  const permittedViews = VIEWS.filter(({ needsAdmin }) => admin || !needsAdmin);
  const listedViews = permittedViews.filter(
    ({ keyPrefix }) => keyPrefix === undefined || mayBrowse(keyPrefix),
  );
  const view = VIEWS.find(({ name }) => name === route.value.view) ?? VIEWS[0];
  useEffect(() => {
    document.title = `${view.title} · kvd`;
  }, [view]);
  return (
    <>
      <Header views={listedViews} now={view.name} />
      <main id="main">
        <Notices />
        <ErrorMessage text={problem} />
        {permittedViews.includes(view) ? (
          <view.Component key={view.name} />
        ) : (
          <section>
            <h1>{view.title}</h1>
            <EmptyState>This view requires an admin token.</EmptyState>
          </section>
        )}
      </main>
      <Announcer />
      <Tooltip />
    </>
  );
}

/** The navigation bar. `now` is the name of the open view. */
function Header({ views, now: current }: { readonly views: readonly View[]; readonly now: string }) {
  // The badge counts warnings and alarms. A `note` is only informational.
  const problemCount = problems.value.filter(({ severity }) => severity !== 'note').length;
  const isAlarm = problems.value.some(({ severity }) => severity === 'alarm');
  return (
    <header class="app-header">
      <a class="brand" href={hrefOf('cluster')}>
        kvd
      </a>
      <nav aria-label="Views">
        {views.map(({ name, title }) => (
          <a key={name} href={hrefOf(name)} aria-current={name === current ? 'page' : undefined}>
            {title}
            {name === 'cluster' && problemCount > 0 && (
              <span class={isAlarm ? 'badge alarm' : 'badge warning'}>{problemCount}</span>
            )}
          </a>
        ))}
      </nav>
      {(tokenName.value !== undefined || token.value !== '') && (
        <span class="account">
          {tokenName.value}
          <Button class="quiet" onClick={logOut}>
            Log out
          </Button>
        </span>
      )}
      <ThemeButton />
    </header>
  );
}

/** The login form, shown if the cluster requires a token. */
function LogIn({ refusal: loginError }: { readonly refusal: string }) {
  const text = useSignal('');
  return (
    <main class="log-in">
      <Form onSend={() => logIn(text.value)}>
        <h1>This cluster requires a token</h1>
        <label for="token">Token</label>
        <TextField id="token" type="password" autocomplete="off" autofocus placeholder="kvd_…" text={text} />
        <ErrorMessage text={loginError} />
        <button type="submit" class="primary" disabled={text.value.trim() === ''}>
          Log in
        </button>
        <HelpText>
          The token's permissions determine what you can read and write. It is stored until this tab is
          closed. An admin can create a token with:
        </HelpText>
        <Command text="kvctl token create NAME --read PREFIX" />
      </Form>
    </main>
  );
}
