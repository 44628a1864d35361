// Builds dist/ for `import` and dist/cjs/ for `require`.
//
// The code of the lease thread goes into a module as text. A user's bundler would not find a file
// that only `new Worker` names.
import { build } from 'esbuild';
import { execFileSync } from 'node:child_process';
import { rm, writeFile } from 'node:fs/promises';

// The package named `typescript` is version 6, because typescript-eslint needs its API.
const compiler = 'node_modules/typescript-7/bin/tsc';
const tsc = (...args) => execFileSync(process.execPath, [compiler, ...args], { stdio: 'inherit' });

tsc();
tsc('--module', 'commonjs', '--moduleResolution', 'bundler', '--outDir', 'dist/cjs', '--noCheck');
await writeFile('dist/cjs/package.json', '{ "type": "commonjs" }\n');

const { outputFiles } = await build({
  entryPoints: ['dist/thread.js'],
  bundle: true,
  platform: 'node',
  format: 'cjs',
  target: 'node26',
  write: false,
});
const code = JSON.stringify(outputFiles[0].text);
await writeFile('dist/thread-code.js', `export default ${code};\n`);
await writeFile(
  'dist/cjs/thread-code.js',
  `exports.__esModule = true;\nexports.default = ${code};\n`,
);
for (const folder of ['dist', 'dist/cjs']) {
  await rm(`${folder}/thread.js`);
  await rm(`${folder}/thread.d.ts`);
}
