// The values of group settings, with units.
import { formatNumber } from './format.ts';
import type { SettingView } from './types.ts';

const UNITS = { d: 86_400_000, h: 3_600_000, min: 60_000, s: 1_000, ms: 1 };
const ALIASES: Record<string, string> = { m: 'min', sec: 's' };

/** How many ms one unit of a setting has. Null: it is no duration. */
export const unitOf = (name: string) =>
  name.endsWith('.ms') ? UNITS.ms : name.endsWith('.minutes') ? UNITS.min : null;

/** The exact value, in the largest unit that divides it: `45 s`, `7 d`, `1,500 ms`. */
export function formatSetting(name: string, value: number): string {
  const ms = value * (unitOf(name) ?? 0);
  const unit = Object.entries(UNITS).find(([, size]) => ms > 0 && ms % size === 0);
  return unit ? `${formatNumber(ms / unit[1])} ${unit[0]}` : formatNumber(value);
}

export const NOT_SET = 'not set';

/** The same for any setting, also for one whose values stand for names. */
export const valueText = (s: SettingView, value: number) =>
  s.choices ? (s.choices[value - 1] ?? NOT_SET) : formatSetting(s.name, value);

/** Reads `30000` or `30 s`. Null if the text is no whole number of the setting's unit. */
export function parseSetting(name: string, text: string): number | null {
  const [, digits, given] = /^(\d+|\d{1,3}(?:,\d{3})+) *([a-z]*)$/.exec(text.trim()) ?? [];
  if (digits === undefined) return null;
  const size = Object.entries(UNITS).find(([unit]) => unit === (ALIASES[given!] ?? given))?.[1];
  const factor = given === '' ? 1 : (size ?? NaN) / (unitOf(name) ?? NaN);
  const value = Number(digits.replaceAll(',', '')) * factor;
  return Number.isSafeInteger(value) ? value : null;
}
