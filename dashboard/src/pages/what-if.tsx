// "What would happen if …": the assignment that a change would lead to.
import { useState } from 'preact/hooks';
import { call, curl, describeFailure, groupPath } from '../api.ts';
import { isKeys } from '../format.ts';
import { Command } from '../parts.tsx';
import type { GroupDetail } from '../store.ts';
import type { PlanResponse } from '../types.ts';
import { Moves, type PlanRequest } from './actions.tsx';

const ASSIGNORS = ['uniform', 'range', 'rack-aware', 'weighted', 'load'];

export function WhatIf({ detail }: { detail: GroupDetail }) {
  const [result, setResult] = useState<{
    request: PlanRequest;
    plan?: PlanResponse;
    error?: string;
  } | null>(null);
  const path = groupPath(detail.view.group, '/plan');
  const isStreams = !!detail.view.streams;
  const topics = [...new Set(detail.owners.filter((o) => !isKeys(o)).map((o) => o.topic))];
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    const text = (name: string) => String(form.get(name) ?? '').trim();
    const isMember = (id: string) => detail.view.members.some((m) => m.member_id === id);
    // An id can contain commas and spaces.
    const listed = text('without').split(/\s*,\s*/);
    const without = isMember(text('without')) ? [text('without')] : listed.filter(Boolean);
    const request: PlanRequest = {
      ...(without.length > 0 && { without }),
      ...(text('partitions') && { partitions: { [text('topic')]: Number(text('partitions')) } }),
      ...(text('assignor') && { assignor: text('assignor') }),
    };
    const unknown = without.find((id) => !isMember(id));
    if (unknown) {
      const error = `“${unknown}” is not a member. Separate several members with commas.`;
      return setResult({ request, error });
    }
    try {
      setResult({ request, plan: await call<PlanResponse>('POST', path, request) });
    } catch (e) {
      setResult({ request, error: describeFailure(e) });
    }
  };
  return (
    <section aria-labelledby="what-if">
      <h2 id="what-if">What would happen if …</h2>
      <form class="fields" onSubmit={submit}>
        <label>
          these members left
          <input name="without" list="member-ids" placeholder="none" />
        </label>
        <datalist id="member-ids">
          {detail.view.members.map((m) => (
            <option key={m.member_id} value={m.member_id} />
          ))}
        </datalist>
        {/* The topics and the assignor of a Kafka Streams application cannot be planned. */}
        {!isStreams && topics.length > 0 && (
          <>
            <label>
              topic
              <select name="topic">
                {topics.map((t) => (
                  <option key={t}>{t}</option>
                ))}
              </select>
            </label>
            <label>
              had this many partitions
              <input name="partitions" type="number" min="1" placeholder="as now" />
            </label>
          </>
        )}
        {!isStreams && (
          <label>
            the assignor were
            <select name="assignor">
              <option value="">as now</option>
              {ASSIGNORS.map((a) => (
                <option key={a}>{a}</option>
              ))}
            </select>
          </label>
        )}
        <button>Compute</button>
      </form>
      <div aria-live="polite">
        {result?.plan && <Moves plan={result.plan} />}
        {result?.error && <p class="alert">{result.error}</p>}
        {result && <Command text={curl(path, 'POST', result.request)} />}
      </div>
    </section>
  );
}
