// Tells a replaced cluster from a stray node behind a load balancer (safety.md 38).

const CONFIRM_AFTER_MS = 1_500;
const CONFIRM_CONNECTIONS = 3;

interface Sighting {
  cluster: string;
  first: number;
  last: number;
  /** A response of another cluster closes the connections, so each further one is on a new one. */
  connections: number;
}

/** What the servers have named since the last response of the client's own cluster. */
export class Replacement {
  readonly #sightings = new Map<string, Sighting>();

  constructor(private readonly size: number) {}

  record(server: string, cluster: string, now: number): void {
    const known = this.#sightings.get(server);
    if (known?.cluster === cluster) {
      known.last = now;
      known.connections += 1;
    } else this.#sightings.set(server, { cluster, first: now, last: now, connections: 0 });
  }

  clear(): void {
    this.#sightings.clear();
  }

  isSuspected(): boolean {
    return this.#majority(0).length > 0;
  }

  isConfirmed(): boolean {
    const connections = this.#majority(CONFIRM_AFTER_MS).reduce((n, s) => n + s.connections, 0);
    return connections >= CONFIRM_CONNECTIONS;
  }

  /** The sightings of a cluster that most servers have named for so long. */
  #majority(ms: number): Sighting[] {
    const lasting = [...this.#sightings.values()].filter((s) => s.last - s.first >= ms);
    const count = (cluster: string): number => lasting.filter((s) => s.cluster === cluster).length;
    return lasting.filter((s) => 2 * count(s.cluster) > this.size);
  }
}
