// Which cluster a member belongs to (safety.md 38).
//
// An address can lead to another cluster, for example after it was reused. So a member chooses one
// cluster in a survey and names it in every request, and nodes of other clusters refuse these
// requests. A node whose cluster is still forming names no cluster, and is accepted.
import { now } from './clock.js';
import { Replacement } from './replacement.js';

export const CLUSTER_HEADER = 'x-baton-cluster';

/** Servers are identified by their address. */
export class Identity {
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

  constructor(
    servers: string[],
    public cluster: string | undefined,
  ) {
    this.#size = new Set(servers).size;
    this.replacement = new Replacement(this.#size);
    this.#isPinned = cluster !== undefined;
  }

  /** Whether the client has yet to choose a cluster. It has sent no request then. */
  get needsSurvey(): boolean {
    return this.cluster === undefined && this.#size > 1;
  }

  /** Takes the result of a survey, unless another one has ended first. */
  choose(cluster: string): void {
    this.cluster ??= cluster;
  }

  /** Throws for a response of another cluster, which has executed nothing. */
  check(server: string, named: string | undefined, isSuccess: boolean): void {
    this.cluster ??= named;
    if (named && named !== this.cluster) {
      this.replacement.record(server, named, now());
      this.#recordForeign(server, named);
      throw new Error(`it ${this.#describe(named)}`);
    }
    this.replacement.clear();
    if (!named) return;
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
