// Options and addresses. No server is needed.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { parseServer } from '../dist/http.js';
import { BatonError, Member } from '../dist/index.js';
import { httpSettings } from '../dist/options.js';

const path = (name) => fileURLToPath(new URL(name, import.meta.url));
const read = (name) => readFileSync(path(name), 'utf8');
const INVALID = {
  servers: ['ftp://x', ' ', 'http://user:password@x', 7600],
  ca: [path('missing'), path('../package.json')],
  token: ['two\nlines'],
  tokenFile: [path('missing')],
  cluster: ['production', 7],
  group: ['', 'a\nb'],
  keys: [['acme']],
  pools: [[], ['a b'], 'without-keys'],
  topic: [undefined, [], 'a b', '@keys'],
  address: ['', 8080],
  memberId: [''],
  instanceId: ['x'.repeat(250)],
  rack: [1],
  assignor: [''],
  rebalanceTimeout: [Infinity],
  stallTimeout: [NaN, '30s'],
  progressTimeout: [-1],
  maxFailures: [0, 1.5],
  maxBackoff: [0, '10s'],
  prepare: [{}, function* () {}],
  discard: ['close', () => 'without prepare'],
  prepareConcurrency: [0],
  shutdownTimeout: [-1],
  finishTimeout: ['10s'],
  maxPartitions: [0, Infinity],
  logger: [console.log],
  signal: [new AbortController()],
};
const isRefusal = (error) =>
  error instanceof TypeError && error instanceof BatonError && error.code === 'INVALID_SETTING';

test('every option is validated and is in the README', () => {
  const names = [...read('../dist/options.d.ts').matchAll(/^ {4}(\w+)\??:/gm)].map((m) => m[1]);
  assert.deepEqual(names, Object.keys(INVALID));
  for (const [name, values] of Object.entries(INVALID)) {
    assert.ok(read('../README.md').includes(`| \`${name}\` `), name);
    for (const value of values) {
      const options = { group: 'g', topic: 't', [name]: value };
      assert.throws(() => new Member(() => undefined, options), isRefusal, name);
    }
  }
});

test('a handler that would never run is refused', () => {
  for (const handler of [undefined, function* () {}, async function* () {}]) {
    assert.throws(() => new Member(handler, { group: 'g', topic: 't' }), isRefusal);
  }
});

test('an address keeps its port and its path', () => {
  for (const [address, expected] of [
    ['node', [7600, '']],
    ['node:80/', [80, '']],
    ['http://ingress:8080/baton/', [8080, '/baton']],
    ['https://[::1]/a:1', [443, '/a:1']],
  ]) {
    const { port, prefix } = parseServer(address, false);
    assert.deepEqual([port, prefix], expected);
  }
});

test('options win over variables, and a token over a file', () => {
  const tokenFile = path('../.prettierrc.json');
  Object.assign(process.env, { BATON_TOKEN: 'variable\n', BATON_TOKEN_FILE: path('missing') });
  assert.equal(httpSettings({}).token, 'variable');
  assert.equal(httpSettings({ tokenFile }).tokenFile, tokenFile);
  assert.equal(httpSettings({ tokenFile, token: ' option ' }).token, 'option');
});
