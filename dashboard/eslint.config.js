// typescript-eslint does not support the dashboard's TypeScript version, so this uses the ESLint
// installation of the Node.js library.
import { createRequire } from 'node:module';

const require = createRequire(new URL('../clients/typescript/', import.meta.url));
const js = require('@eslint/js');
const { defineConfig } = require('eslint/config');
const ts = require('typescript-eslint');
const globals = require('globals');

export default defineConfig(
  { ignores: ['build/', 'dist/'] },
  js.configs.recommended,
  { files: ['src/**/*.{ts,tsx}'], extends: [ts.configs.recommended] },
  // The browser tests contain code for both environments.
  { files: ['**/*.js'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
);
