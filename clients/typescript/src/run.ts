import { Member, type Handler } from './member.js';
import type { Options } from './options.js';

/** A launcher such as npm passes on the Ctrl-C that the terminal has also sent to this process. */
const SAME_CTRL_C_MS = 200;

/**
 * Runs `handler` for each partition that this process owns, until SIGTERM, Ctrl-C or
 * `options.signal`. A second Ctrl-C exits at once. Rejects if the member has ended by an error.
 */
export async function run(handler: Handler, options: Options): Promise<void> {
  await leaveAtSignals(new Member(handler, options));
}

/** Waits for the end of the member, which SIGTERM and Ctrl-C start. @internal */
export async function leaveAtSignals(member: Member): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  let mayExit = false;
  const stop = (signal: NodeJS.Signals): void => {
    if (mayExit && signal === 'SIGINT') process.exit(130);
    if (timer) return;
    member.leave().catch(() => undefined);
    timer = setTimeout(() => {
      mayExit = true;
      member.log.write('info', `${signal}: waiting for the handlers. Press Ctrl-C to exit at once`);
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
