// Data that one part of a page reads by itself, so that its failure does not affect the rest.
import { useEffect, useState } from 'preact/hooks';
import { describeFailure, get, server, token } from './api.ts';
import { pauseAfter, type Meter } from './pace.ts';

export interface Resource<T> {
  /** Null until it has been read, and while reads fail: old data must not pass for current. */
  data: T | null;
  error: string | null;
  reload: () => void;
}

/**
 * Reads `path` at intervals while the tab is visible, and less often if the response is large. A
 * null path reads nothing.
 */
export function useResource<T>(
  path: string | null,
  intervalMs: number,
  read: (path: string, meter: Meter) => Promise<T> = get,
): Resource<T> {
  const [state, setState] = useState<{ path: string; data: T | null; error: string | null }>();
  const [round, setRound] = useState(0);
  useEffect(() => {
    if (path === null) return;
    let [isStopped, timer] = [false, 0];
    const poll = async () => {
      const meter = { bytes: 0 };
      const result = document.hidden
        ? null
        : await read(path, meter).then(
            (data) => ({ path, data, error: null }),
            (e) => ({ path, data: null, error: describeFailure(e) }),
          );
      if (isStopped) return;
      if (result) setState(result);
      timer = setTimeout(poll, result ? Math.max(intervalMs, pauseAfter(meter)) : 500);
    };
    void poll();
    return () => {
      isStopped = true;
      clearTimeout(timer);
    };
  }, [path, round, server.value, token.value]);
  const current = state?.path === path ? state : { data: null, error: null };
  return { data: current.data, error: current.error, reload: () => setRound((n) => n + 1) };
}
