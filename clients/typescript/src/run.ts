import { Member, type Handler } from './member.js';
import type { Options } from './options.js';

/** A launcher such as npm passes on the Ctrl-C that the terminal has also sent to this process. */
const SAME_CTRL_C_MS = 200;

/**
 * Runs `handler` for each key or partition that this process owns, until SIGTERM, Ctrl-C or
 * `options.signal`. A second Ctrl-C exits at once. Rejects if an error stops the member.
 */
export async function run<State = void>(
  handler: Handler<State>,
  options: Options<State>,
): Promise<void> {
  await leaveAtSignals(new Member(handler, options));
}

/**
 * Like `run`, but `handler` runs in exactly one of the processes that use this name. Rejects with
 * INVALID_FIELD if the group with this name has other keys.
 */
export async function singleton<State = void>(
  handler: Handler<State>,
  name: string,
  options: Omit<Options<State>, 'group' | 'keys' | 'pools' | 'topic'> = {},
): Promise<void> {
  const all = { ...options, group: name, keys: true, topic: undefined };
  await leaveAtSignals(new Member(handler, all, true));
}

/** Waits for the end of the member, which SIGTERM and Ctrl-C start. @internal */
export async function leaveAtSignals(member: Member<unknown>): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  let mayExit = false;
  const stop = (signal: NodeJS.Signals): void => {
    if (mayExit && signal === 'SIGINT') process.exit(130);
    if (timer) return;
    member.leave().catch(() => undefined);
    timer = setTimeout(() => {
      mayExit = true;
      member.log.write(
        'info',
        `${signal}: waiting for the handlers. Press Ctrl-C again to exit immediately`,
      );
    }, SAME_CTRL_C_MS);
  };
  process.on('SIGTERM', stop).on('SIGINT', stop);
  try {
    await member.ended;
  } finally {
    clearTimeout(timer);
    process.off('SIGTERM', stop).off('SIGINT', stop);
  }
}
