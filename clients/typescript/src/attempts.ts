// The time limits of a call's attempts. They double after a timeout, so that a slow cluster answers.

/** A node works no longer on a request. */
const LONGEST_MS = 30_000;
/** A failed attempt has timed out after this part of its limit, as its ticket then has. */
const TIMED_OUT_SHARE = 0.9;

/** The next attempt's limit, if one that `began` at this `performance.now` had `limit`. */
export function limitAfterFailure(limit: number, began: number): number {
  const hasTimedOut = performance.now() - began >= TIMED_OUT_SHARE * limit;
  return hasTimedOut ? Math.max(Math.min(2 * limit, LONGEST_MS), limit) : limit;
}
