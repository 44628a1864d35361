// A temporary project that has the packed package and the examples of its README.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

export const source = fileURLToPath(new URL('..', import.meta.url));
export const modules = join(source, 'node_modules');
export const root = fs.mkdtempSync(join(tmpdir(), 'baton-package-'));
export const project = join(root, 'project');
const readme = fs.readFileSync(join(source, 'README.md'), 'utf8');
export const examples = Object.fromEntries(
  [...readme.matchAll(/```js\n\/\/ (\S+)\n(.*?)```/gs)].map(([, name, code]) => [name, code]),
);
export const NATIVE = process.env.BATON_SOAK
  ? ['node-rdkafka', '@confluentinc/kafka-javascript']
  : [];

process.on('exit', () => fs.rmSync(root, { recursive: true }));

function execute(cwd, command, ...args) {
  const { status, stdout, stderr } = spawnSync(command, args, { cwd, encoding: 'utf8' });
  assert.equal(status, 0, stdout + stderr);
  return stdout;
}

export const node = (...args) => execute(project, process.execPath, ...args);

export function write(files) {
  for (const [name, text] of Object.entries(files)) fs.writeFileSync(join(project, name), text);
}

/** Packs `folder` with these options of `npm pack`, and installs the package. */
export function install(folder, ...options) {
  execute(folder, 'npm', 'pack', ...options, '--pack-destination', root);
  fs.mkdirSync(project);
  write({ 'package.json': '{}', ...examples });
  const tarball = fs.readdirSync(root).find((name) => name.endsWith('.tgz'));
  execute(project, 'npm', 'install', '--offline', '--no-audit', '--no-fund', join(root, tarball));
  for (const name of ['pg', 'kafkajs', 'drizzle-orm', '@types/node', '@types/pg', ...NATIVE]) {
    const link = join(project, 'node_modules', name);
    fs.mkdirSync(dirname(link), { recursive: true });
    fs.symlinkSync(join(modules, name), link);
  }
}
