// Builds the Kafka clients that have native code. The tests use them if BATON_SOAK is set.
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import { resolve } from 'node:path';

const CLIENTS = { 'node-rdkafka': '3', '@confluentinc/kafka-javascript': '1' };
const prefix = resolve(process.execPath, '../..');
const env = { ...process.env, npm_config_build_from_source: 'true' };
// The static build of Confluent's client would download its dependencies.
env.CKJS_LINKING = 'dynamic';
// With the headers that come with Node.js, the build downloads nothing.
if (existsSync(`${prefix}/include/node/node.h`)) env.npm_config_nodedir = prefix;

try {
  Object.keys(CLIENTS).forEach((name) => createRequire(import.meta.url)(name));
} catch {
  const packages = Object.entries(CLIENTS).map(([name, major]) => `${name}@${major}`);
  const install = ['install', '--no-save', '--no-audit', '--no-fund', ...packages];
  execFileSync('npm', install, { env, stdio: 'inherit' });
}
