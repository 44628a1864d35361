export { BatonError, Lost } from './errors.js';
export { Guard, sleep } from './guard.js';
export type { Logger } from './log.js';
export { Member, type Handler } from './member.js';
export type { Options } from './options.js';
export { run } from './run.js';
