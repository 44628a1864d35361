// Small parts that several pages share.
import type { ComponentChildren } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { ApiError, curl, ownPrefixes } from './api.ts';
import { cluster, groupLink, keyLink, route, topicLink } from './store.ts';

/** Names the page and its cluster in the browser's tab. */
export function useTitle(page: string) {
  const name = cluster.value?.name;
  useEffect(() => {
    document.title = [page, name, 'Baton'].filter(Boolean).join(' – ');
  }, [page, name]);
}

/** Stands for a page until its data has been read. */
export const Pending = ({ title, error }: { title: string; error: string | null }) => (
  <section>
    <h1>{title}</h1>
    <p class={error ? 'alert' : 'dim'}>{error ?? 'Loading …'}</p>
  </section>
);

export const TopicLink = ({ topic }: { topic: string }) => (
  <a href={topicLink(topic)} title={topic}>
    {topic}
  </a>
);

export const KeyLink = ({ group, name }: { group: string; name: string }) => (
  <a href={keyLink(group, name)} title={name}>
    {name}
  </a>
);

/** Says that a list of groups is limited by the user's token. */
export const LimitNote = () =>
  ownPrefixes().length > 0 && (
    <p class="dim">
      Your token is limited to groups whose names start with “{ownPrefixes().join('” or “')}”.
    </p>
  );

/** The attribute of a link that leads to the current page. */
export const current = (is: boolean) => (is ? { 'aria-current': 'page' as const } : {});

export const GroupTabs = ({ group }: { group: string }) => (
  <nav class="tabs" aria-label="Pages of the group">
    <a href={groupLink(group)} {...current(route.value.page === 'group')}>
      Overview
    </a>
    <a href={`${groupLink(group)}/settings`} {...current(route.value.page === 'settings')}>
      Settings
    </a>
  </nav>
);

/** A command with a button that copies it. */
export function Command({ text }: { text: string }) {
  const [copied, setCopied] = useState(false);
  const line = useRef<HTMLElement>(null);
  const copy = async () => {
    // Without TLS the browser offers no clipboard: select the text instead.
    if (!navigator.clipboard) return getSelection()?.selectAllChildren(line.current!);
    await navigator.clipboard.writeText(text);
    setCopied(true);
    setTimeout(() => setCopied(false), 1_500);
  };
  return (
    <div class="command">
      <code ref={line}>{text}</code>
      <button type="button" onClick={copy} aria-label={`Copy: ${text}`}>
        {copied ? 'Copied' : 'Copy'}
      </button>
    </div>
  );
}

/** Tells screen readers what changed. Contains no time that advances: each change is read aloud. */
export const Announce = ({ text }: { text: string }) => (
  <p role="status" class="unseen">
    {text}
  </p>
);

/** The API calls behind a page. */
export function Source({ paths }: { paths: string[] }) {
  return (
    <footer>
      <h2>This page as API calls</h2>
      {paths.map((path) => (
        <Command key={path} text={curl(path)} />
      ))}
    </footer>
  );
}

interface DialogProps {
  title: string;
  children: ComponentChildren;
  /** Name of the action; without one the dialog only informs. */
  confirm?: string;
  action?: () => Promise<unknown>;
  onClose: () => void;
}

/** A dialog refuses its own input with a `RangeError`. */
function describeRefusal(e: unknown): string {
  const unconfirmed = 'The change was not confirmed, and may not have been made.';
  if (e instanceof ApiError) return e.status < 500 ? e.message : `${unconfirmed} ${e.message}`;
  return e instanceof RangeError ? e.message : `${unconfirmed} The node is not responding.`;
}

/** Says what an action will do and asks before it starts. */
export function Dialog({ title, children, confirm, action, onClose }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [state, setState] = useState<{ busy: boolean; error: string | null }>({
    busy: false,
    error: null,
  });
  useEffect(() => dialog.current?.showModal(), []);
  const run = async (event: Event) => {
    event.preventDefault();
    setState({ busy: true, error: null });
    try {
      await action?.();
      dialog.current?.close();
    } catch (e) {
      setState({ busy: false, error: describeRefusal(e) });
    }
  };
  return (
    <dialog
      ref={dialog}
      onClose={onClose}
      onCancel={(event) => state.busy && event.preventDefault()}
      aria-labelledby="dialog-title"
    >
      <form onSubmit={run}>
        <h2 id="dialog-title">{title}</h2>
        {children}
        {state.error && (
          <p role="alert" class="alert">
            {state.error}
          </p>
        )}
        <div class="buttons">
          <button type="button" disabled={state.busy} onClick={() => dialog.current?.close()}>
            {confirm ? 'Cancel' : 'Close'}
          </button>
          {confirm && (
            <button class="primary" disabled={state.busy}>
              {confirm}
            </button>
          )}
        </div>
      </form>
    </dialog>
  );
}
