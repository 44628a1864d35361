// The frame of all pages: navigation, state of the cluster, login.
import { render } from 'preact';
import { useRef } from 'preact/hooks';
import { loginNeeded, principal, setToken, token } from './api.ts';
import { clusterSummary } from './cluster.ts';
import { duration } from './format.ts';
import { GroupPage } from './pages/group.tsx';
import { GroupsPage } from './pages/groups.tsx';
import { KeyPage } from './pages/key.tsx';
import { NodesPage } from './pages/nodes.tsx';
import { SettingsPage } from './pages/settings.tsx';
import { TopicPage, TopicsPage } from './pages/topics.tsx';
import { current } from './parts.tsx';
import {
  cluster,
  dataAge,
  detail,
  failure,
  isClusterOld,
  isOld,
  longPauseMs,
  lostNode,
  now,
  route,
  start,
} from './store.ts';

function Login({ reason }: { reason: string }) {
  const input = useRef<HTMLInputElement>(null);
  const submit = (event: Event) => {
    event.preventDefault();
    setToken(input.current!.value.trim());
    loginNeeded.value = null;
  };
  return (
    <form class="login" onSubmit={submit}>
      <h1>Log in</h1>
      <p>This cluster requires an API token. The browser forgets it when you close the tab.</p>
      <label>
        Token
        <input ref={input} type="password" autocomplete="current-password" required autofocus />
      </label>
      {reason && (
        <p role="alert" class="alert">
          {reason}
        </p>
      )}
      <button class="primary">Log in</button>
    </form>
  );
}

/** What is wrong with the connection, and how old the page's data is. */
function Failure() {
  if (!isOld.value) {
    const lost = cluster.value?.nodes.find((n) => n.node_id === lostNode.value && !n.alive);
    return (
      lost && (
        <div role="status" class="dim">
          Node {lost.node_id} stopped responding. This page now uses node {cluster.value?.node_id}.
        </div>
      )
    );
  }
  const age = dataAge();
  const isOlderThanSession = age !== undefined && age > (detail.value?.sessionMs ?? Infinity);
  return (
    <div role="alert" class="failure">
      <strong>{failure.value?.text ?? 'Waiting for the node.'}</strong>{' '}
      {age !== undefined &&
        `This page shows the state as of ${duration(Math.max(1_000, age))} ago. `}
      {isOlderThanSession && 'The members may have lost their leases and stopped since then. '}
      Retrying.
    </div>
  );
}

function Page() {
  const { page, group, key, topic } = route.value;
  return {
    groups: <GroupsPage />,
    group: <GroupPage key={group} group={group} />,
    key: <KeyPage key={location.hash} group={group} name={key} />,
    settings: <SettingsPage key={group} group={group} />,
    topics: <TopicsPage />,
    topic: <TopicPage key={topic} topic={topic} />,
    nodes: <NodesPage />,
  }[page];
}

function App() {
  if (loginNeeded.value !== null) return <Login reason={loginNeeded.value} />;
  const { page } = route.value;
  const summary = isClusterOld.value
    ? { healthy: false, text: 'State of the nodes unknown' }
    : cluster.value && clusterSummary(cluster.value);
  // Read the clock, so that the times in messages advance.
  void now.value;
  return (
    <>
      <header>
        <span class="brand">
          <strong>Baton</strong>
          {cluster.value?.name && <bdi title="Name of the cluster">{cluster.value.name}</bdi>}
        </span>
        <nav aria-label="Pages">
          <a href="#/" {...current(['groups', 'group', 'key', 'settings'].includes(page))}>
            Groups
          </a>
          <a href="#/topics" {...current(page === 'topics' || page === 'topic')}>
            Topics
          </a>
          <a href="#/nodes" {...current(page === 'nodes')}>
            Nodes
          </a>
        </nav>
        {summary && (
          <a href="#/nodes" class={`health ${summary.healthy ? '' : 'alert'}`}>
            {summary.text}
          </a>
        )}
        {token.value && (
          <span class="dim">
            {principal.value && `${principal.value.principal} (${principal.value.role}) `}
            <button onClick={() => (setToken(null), (loginNeeded.value = ''))}>Log out</button>
          </span>
        )}
      </header>
      <Failure />
      <main>
        {longPauseMs.value !== null && (
          <p class="dim">
            This page has a lot of data, so it reloads only every {duration(longPauseMs.value)}.
          </p>
        )}
        <Page />
      </main>
    </>
  );
}

addEventListener('keydown', (event) => {
  if (event.key !== '/' || event.target instanceof HTMLInputElement) return;
  const search = document.querySelector<HTMLInputElement>('[role=search] input');
  if (search) event.preventDefault();
  search?.focus();
});

start();
render(<App />, document.getElementById('app')!);
