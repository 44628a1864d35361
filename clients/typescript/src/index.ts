export { BatonError, Lost, NotOwner } from './errors.js';
export { Guard, sleep, type CommittedOffset } from './guard.js';
export { partitionOf, type Hash } from './hash.js';
export {
  Keys,
  type AddOptions,
  type KeyInfo,
  type KeysChange,
  type KeySpec,
  type KeySpecs,
  type Names,
} from './keys.js';
export type { Logger } from './log.js';
export { Member, type Handler } from './member.js';
export type { Connection, Options } from './options.js';
export { Router, type RouterOptions } from './router.js';
export { run, singleton } from './run.js';
export { Upcoming } from './upcoming.js';
