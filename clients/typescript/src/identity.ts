// Which cluster a member belongs to (safety.md 38).
//
// An address can lead to another cluster, for example after it was reused. So a member chooses one
// cluster and names it in every request, and nodes of other clusters refuse these requests. A node
// whose cluster is still forming names no cluster, and is accepted.
//
// If most addresses were silent, the choice may be wrong, so a member asks again. If most then name
// another cluster, it uses only those addresses, and so finds its cluster replaced.
import { now } from './clock.js';
import { Replacement } from './replacement.js';

export const CLUSTER_HEADER = 'x-baton-cluster';
const RECHECK_INTERVAL_MS = 2_000;
/** An address that is silent for longer may be out of use, and later lead to another cluster. */
const RECHECK_PERIOD_MS = 300_000;

/** Servers are identified by their address. */
export class Identity {
  /** Whether to ask all servers for their cluster before the next request. */
  needsSurvey: boolean;
  readonly replacement: Replacement;
  /** The deadline of a lease that has ended early. The member does not move before it. */
  staysUntil = 0;
  readonly #size: number;
  readonly #isPinned: boolean;
  /** The servers that have named another cluster since this one last served a request. */
  readonly #votes = new Map<string, string>();
  /** The other cluster that each server has named last. */
  readonly #foreign = new Map<string, string>();
  readonly #warnings: string[] = [];
  /** When to repeat the survey, while fewer than half of the servers have named the cluster. */
  #recheckAt = 0;
  #recheckUntil = 0;
  /** The majority that has named another cluster in a survey, if there is one. */
  #outvotedBy: string[] = [];

  constructor(
    servers: string[],
    public cluster: string | undefined,
  ) {
    this.#size = new Set(servers).size;
    this.replacement = new Replacement(this.#size);
    this.#isPinned = cluster !== undefined;
    this.needsSurvey = !this.#isPinned && this.#size > 1;
  }

  /** Takes the cluster that most servers name; in a tie, that of the earliest one. */
  choose(answers: Map<string, string | undefined>): void {
    if (!this.cluster) this.#recheckUntil = now() + RECHECK_PERIOD_MS;
    if (answers.size > 0 && this.needsSurvey) {
      this.needsSurvey = false;
      [this.cluster] = mostCommon(answers);
    }
    for (const [server, named] of answers) {
      if (named && this.cluster && named !== this.cluster) this.#recordForeign(server, named);
    }
    if (!this.cluster) return;
    for (const named of answers.values()) {
      const voters = [...answers.keys()].filter((server) => answers.get(server) === named);
      if (named === this.cluster && 2 * voters.length >= this.#size) this.#recheckUntil = 0;
      else if (named && 2 * voters.length > this.#size) this.#outvotedBy = voters;
    }
  }

  /** Whether the caller must repeat the survey now. */
  takeRecheck(): boolean {
    if (!this.cluster || now() < this.#recheckAt || now() >= this.#recheckUntil) return false;
    this.#recheckAt = now() + RECHECK_INTERVAL_MS;
    return true;
  }

  /** Whether the server must not get a request. */
  isOutvoted(server: string): boolean {
    return this.#outvotedBy.length > 0 && !this.#outvotedBy.includes(server);
  }

  /** Throws for a response of another cluster, which has executed nothing. */
  check(server: string, named: string | undefined, isSuccess: boolean): void {
    if (named || isSuccess) this.needsSurvey = false;
    this.cluster ??= named;
    if (named && named !== this.cluster) {
      this.replacement.record(server, named, now());
      this.#recordForeign(server, named);
      throw new Error(`it ${this.#describe(named)}`);
    }
    this.replacement.clear();
    if (!named) return;
    if (this.#outvotedBy.includes(server)) this.#outvotedBy = [];
    this.#foreign.delete(server);
    this.#votes.delete(server);
    if (isSuccess) this.#votes.clear();
  }

  /** Moves to a cluster that more than half of the servers name. Only without a lease. */
  followMajority(): boolean {
    if (now() < this.staysUntil) return false;
    const [cluster, count] = mostCommon(this.#votes);
    if (cluster === undefined || 2 * count <= this.#size || this.#isPinned) return false;
    this.cluster = cluster;
    this.#votes.clear();
    this.#foreign.clear();
    this.#outvotedBy = [];
    this.#warnings.push(`most addresses lead to cluster ${cluster} now, so this member joins it`);
    return true;
  }

  takeWarnings(): string[] {
    return this.#warnings.splice(0);
  }

  #recordForeign(server: string, named: string): void {
    if (this.#foreign.get(server) !== named) {
      this.#warnings.push(`${server} ${this.#describe(named)}, so it is not used`);
    }
    this.#votes.set(server, named);
    this.#foreign.set(server, named);
  }

  #describe(named: string): string {
    return `leads to cluster ${named}, not to cluster ${this.cluster ?? ''}`;
  }
}

/** The first of the most common values, and its count. */
function mostCommon(answers: Map<string, string | undefined>): [string | undefined, number] {
  const all = [...answers.values()];
  let best: [string | undefined, number] = [undefined, 0];
  for (const value of all) {
    const count = all.filter((other) => other === value).length;
    if (count > best[1]) best = [value, count];
  }
  return best;
}
