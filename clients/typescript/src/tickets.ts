// Administrative changes, of which no attempt undoes a change that begins after the call.
//
// Each attempt carries a one-use ticket from the group's leader. Fetching the next ticket invalidates
// the last one. If the call fails instead, it waits until the last ticket has expired.
import { setTimeout as delay } from 'node:timers/promises';
import { limitAfterFailure } from './attempts.js';
import { noAnswer, RETRY_MS, type Answer, type Client, type Failure } from './http.js';

/** A ticket is valid for this part of its attempt's time limit, because clocks drift. */
const VALID_SHARE = 0.9;
/** A mock server may lack the route for tickets. */
const NOT_FOUND = 404;
const FORMAT = /^[\da-f]{32}$/i;

/** One call. */
export class Change {
  #ticket: string | undefined;
  /** Until this time, an attempt that was sent may still take effect. */
  #unsettledUntil = 0;

  constructor(
    private readonly client: Client,
    private readonly ticketsPath: string,
    private readonly request: { method: string; path: string; body: unknown },
  ) {}

  /** Retries for `timeout` ms. The first attempt has `attempt` ms. Never rejects. */
  async run(timeout: number, attempt: number): Promise<Answer> {
    const end = performance.now() + timeout;
    const refusal = await this.client.chooseCluster(end);
    if (refusal) return refusal;
    let [limit, began] = [attempt, performance.now()];
    let answer = await this.#attempt(limit, attempt, end);
    while (answer.failure?.retriable && performance.now() + RETRY_MS < end) {
      limit = limitAfterFailure(limit, began);
      await delay(RETRY_MS);
      began = performance.now();
      answer = await this.#attempt(limit, attempt, end);
    }
    while (performance.now() < this.#unsettledUntil) {
      await delay(this.#unsettledUntil - performance.now());
    }
    return answer;
  }

  async #attempt(attempt: number, connectMs: number, end: number): Promise<Answer> {
    const limit = Math.max(Math.min(attempt, end - performance.now()), 1);
    const refusal = await this.#replaceTicket(limit, connectMs);
    if (refusal) return { failure: refusal };
    if (performance.now() >= end) return noAnswer('no time was left to send the change');
    const ticket = this.#ticket;
    if (ticket !== undefined) this.#unsettledUntil = performance.now() + limit;
    const { method, path, body } = this.request;
    const answer = await this.client.request(method, path, body, limit, { ticket, connectMs });
    const hasExpired = answer.failure?.code === 'TICKET_EXPIRED';
    if (hasExpired || !answer.failure?.retriable) this.#unsettledUntil = 0;
    // An earlier attempt may have been carried out, which this code would deny.
    return hasExpired ? noAnswer('the change did not arrive before its ticket expired') : answer;
  }

  /** The call has no ticket afterwards only if the cluster has never issued it one. */
  async #replaceTicket(limit: number, connectMs: number): Promise<Failure | undefined> {
    const validFor = Math.max(Math.floor(limit * VALID_SHARE), 1);
    const request = { valid_for_ms: validFor, replaces: this.#ticket };
    const { body, failure } = await this.client.request('POST', this.ticketsPath, request, limit, {
      connectMs,
    });
    if (failure && failure.problem?.['status'] !== NOT_FOUND) return failure;
    const ticket = body?.['ticket'] ?? null;
    if (ticket === null && this.#ticket === undefined) return undefined;
    if (typeof ticket !== 'string' || !FORMAT.test(ticket)) {
      return noAnswer('the node did not issue a ticket for the change').failure;
    }
    this.#ticket = ticket;
    this.#unsettledUntil = 0;
    return undefined;
  }
}
