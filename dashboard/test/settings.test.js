// Unit tests of the values of settings. `npm test` compiles the sources to `build/` first.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { formatSetting, parseSetting } from '../build/settings.js';

test('a value is read as it is shown', () => {
  for (const name of ['a.ms', 'a.minutes', 'a.max']) {
    for (const value of [0, 1, 90, 1_500, 45_000, 10_080, 2 ** 31 - 1]) {
      assert.equal(parseSetting(name, formatSetting(name, value)), value);
    }
  }
  assert.equal(formatSetting('a.minutes', 10_080), '7 d');
});

test('a value that does not fit its unit is refused', () => {
  const wrong = { 'a.minutes': ['90s'], 'a.max': ['5s'], 'a.ms': ['1.5s', '1,5', '-1', '5w', ''] };
  for (const [name, texts] of Object.entries(wrong)) {
    for (const text of texts) assert.equal(parseSetting(name, text), null, `${name} ${text}`);
  }
});
