// The settings of a group. Administrators can change them.
import { useState } from 'preact/hooks';
import { call, curl, describeSetting, groupPath, mayAdminister } from '../api.ts';
import { plain } from '../format.ts';
import { Command, Dialog, GroupTabs, Pending, Source, useTitle } from '../parts.tsx';
import { useResource } from '../resource.ts';
import { NOT_SET, formatSetting, parseSetting, unitOf, valueText } from '../settings.ts';
import type { SettingView } from '../types.ts';

const defaultText = (s: SettingView) =>
  valueText(s, s.default) +
  (s.kafka_default === null ? '' : `, for Kafka clients ${formatSetting(s.name, s.kafka_default)}`);

interface ChangeProps {
  group: string;
  setting: SettingView;
  onClose: () => void;
}

function Change({ group, setting: s, onClose }: ChangeProps) {
  const [text, setText] = useState(s.value === null ? '' : formatSetting(s.name, s.value));
  const range = `${formatSetting(s.name, s.min)} to ${formatSetting(s.name, s.max)}`;
  const value = parseSetting(s.name, text);
  const isValid = text.trim() === '' || (value !== null && s.min <= value && value <= s.max);
  const [path, body] = [groupPath(group, '/config'), { [s.name]: value }];
  const save = async () => {
    if (!isValid) throw new RangeError(`Enter a whole number from ${range}.`);
    await call('PATCH', path, body);
  };
  return (
    <Dialog title={`Change ${s.name}`} confirm="Save" action={save} onClose={onClose}>
      <p>{plain(describeSetting(s.name))}</p>
      <div class="fields">
        <label>
          Value for {group}
          <input
            value={text}
            placeholder="default"
            aria-invalid={!isValid}
            aria-describedby="allowed"
            onInput={(e) => setText(e.currentTarget.value)}
          />
        </label>
      </div>
      <p id="allowed" class="dim">
        Allowed: {range}
        {unitOf(s.name) && ', with a unit of ms, s, min, h or d'}. Leave it empty for the default (
        {defaultText(s)}).
      </p>
      {isValid && <Command text={curl(path, 'PATCH', body)} />}
    </Dialog>
  );
}

/** The same for a setting whose values are names. */
function Choose({ group, setting: s, onClose }: ChangeProps) {
  const [name, setName] = useState(s.choices?.[(s.value ?? 0) - 1] ?? '');
  const [path, body] = [groupPath(group, '/config'), { [s.name]: name || null }];
  const save = () => call('PATCH', path, body);
  return (
    <Dialog title={`Change ${s.name}`} confirm="Save" action={save} onClose={onClose}>
      <p>{plain(describeSetting(s.name))}</p>
      <div class="fields">
        <label>
          Value for {group}
          <select value={name} onChange={(e) => setName(e.currentTarget.value)}>
            <option value="">{NOT_SET}</option>
            {s.choices?.map((choice) => (
              <option key={choice}>{choice}</option>
            ))}
          </select>
        </label>
      </div>
      <Command text={curl(path, 'PATCH', body)} />
    </Dialog>
  );
}

const SECTIONS = [
  ['Consumers and workers', (s: SettingView) => !s.name.startsWith('streams.')],
  ['Kafka Streams', (s: SettingView) => s.name.startsWith('streams.')],
] as const;

function Setting({ setting: s, onChange }: { setting: SettingView; onChange: () => void }) {
  return (
    <li>
      <div>
        <code>{s.name}</code>
        <p class="dim">{plain(describeSetting(s.name))}</p>
      </div>
      <div class="value">
        {s.value === null ? (
          <span>{valueText(s, s.default)}</span>
        ) : (
          <strong>{valueText(s, s.value)}</strong>
        )}
        <small class="dim">
          {s.value !== null
            ? `default: ${defaultText(s)}`
            : s.kafka_default !== null
              ? `default; for Kafka clients ${formatSetting(s.name, s.kafka_default)}`
              : 'default'}
        </small>
      </div>
      {mayAdminister() && (
        <button aria-label={`Change ${s.name}`} onClick={onChange}>
          Change …
        </button>
      )}
    </li>
  );
}

export function SettingsPage({ group }: { group: string }) {
  useTitle(`Settings of ${group}`);
  const path = groupPath(group, '/settings');
  const { data, error, reload } = useResource<{ settings: SettingView[] }>(path, 10_000);
  const [changed, setChanged] = useState<SettingView | null>(null);
  const Editor = changed?.choices ? Choose : Change;
  // The dialog stays while reads fail, so that it keeps what was typed.
  return (
    <>
      {data ? (
        <Settings group={group} settings={data.settings} onChange={setChanged} />
      ) : (
        <Pending title={group} error={error} />
      )}
      {changed && (
        <Editor group={group} setting={changed} onClose={() => (setChanged(null), reload())} />
      )}
      <Source paths={[path]} />
    </>
  );
}

interface SettingsProps {
  group: string;
  settings: SettingView[];
  onChange: (setting: SettingView) => void;
}

function Settings({ group, settings, onChange }: SettingsProps) {
  const own = settings.filter((s) => s.value !== null).length;
  return (
    <>
      <section>
        <div class="title head">
          <h1>{group}</h1>
        </div>
        <p class="dim">
          {own === 0
            ? 'The group uses all defaults.'
            : `The group overrides ${own} of ${settings.length} settings.`}
        </p>
        <GroupTabs group={group} />
      </section>
      {SECTIONS.map(([title, belongs]) => (
        <section key={title} aria-label={title}>
          <h2>{title}</h2>
          <ul class="settings">
            {settings.filter(belongs).map((s) => (
              <Setting key={s.name} setting={s} onChange={() => onChange(s)} />
            ))}
          </ul>
        </section>
      ))}
    </>
  );
}
