// When a client may choose a cluster, given what its addresses have answered (safety.md 38).
//
// At least half of the addresses must name one cluster, and none another. The verdicts are pinned
// in `clients/vectors/cluster-choice.jsonl`.

/** How long pending addresses get to dissent, or to complete the message of a refusal. */
const GRACE_MS = 500;

export type Finding =
  | { kind: 'named'; cluster: string }
  | { kind: 'failed'; reason: string }
  | { kind: 'unnamed' | 'pending' };
export type Verdict = 'choose' | 'grace' | 'ask' | 'refuse';

export function judge(findings: Finding[]): Verdict {
  const named = namedClusters(findings);
  const isComplete = findings.every(({ kind }) => kind !== 'pending');
  if (new Set(named).size > 1) return 'refuse';
  if (2 * named.length >= findings.length) return isComplete ? 'choose' : 'grace';
  return isComplete ? 'refuse' : 'ask';
}

/** One round of asking all addresses. */
export class Survey {
  /** When to stop waiting for pending answers. */
  endsAt = Infinity;
  readonly #findings: Map<string, Finding>;
  #verdict: Verdict = 'ask';

  constructor(addresses: Iterable<string>) {
    this.#findings = new Map([...addresses].map((address) => [address, { kind: 'pending' }]));
  }

  record(address: string, finding: Finding, now: number): void {
    const findings = [...this.#findings.set(address, finding).values()];
    const verdict = judge(findings);
    if (findings.every(({ kind }) => kind !== 'pending')) this.endsAt = now;
    else if (verdict !== this.#verdict) this.endsAt = now + GRACE_MS;
    this.#verdict = verdict;
  }

  /** The cluster to choose. There is none after a refusal, or before `endsAt`. */
  cluster(now: number): string | undefined {
    if (this.#verdict === 'refuse' || now < this.endsAt) return undefined;
    return namedClusters([...this.#findings.values()])[0];
  }

  /**
   * Whether an address has named a cluster, and no other address disagrees. Its connection is then
   * worth keeping: an overloaded node lets new ones wait.
   */
  agrees(address: string): boolean {
    const clusters = new Set(namedClusters([...this.#findings.values()]));
    return this.#findings.get(address)?.kind === 'named' && clusters.size === 1;
  }

  /** Whether every address has named a cluster or timed out. */
  hasOnlyTimedOut(): boolean {
    return [...this.#findings.values()].every(
      (found) =>
        found.kind === 'named' || (found.kind === 'failed' && found.reason === 'timed out'),
    );
  }

  describeRefusal(): string {
    const lines = [...this.#findings].map(([address, found]) => `${address} ${describe(found)}`);
    return (
      `cannot choose a cluster: ${lines.join('; ')}. At least half of the addresses must name ` +
      'one cluster, and none another: correct the addresses, or set BATON_CLUSTER'
    );
  }
}

function namedClusters(findings: Finding[]): string[] {
  return findings.flatMap((finding) => (finding.kind === 'named' ? [finding.cluster] : []));
}

function describe(finding: Finding): string {
  if (finding.kind === 'named') return `names cluster ${finding.cluster}`;
  if (finding.kind === 'unnamed') return 'names no cluster';
  return `does not respond (${finding.kind === 'failed' ? finding.reason : 'timed out'})`;
}
