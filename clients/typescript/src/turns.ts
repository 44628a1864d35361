// Which server gets the next request.
//
// An overloaded node lets new connections wait, so heartbeats stay where they have one. Other
// requests never move them, and if the named leader is silent, they return to the node that named it.

const HEARTBEAT_OR_LEAVE = /^\/v1\/groups\/[^/]+\/members\//;

/** Servers are numbered from 0, and requests are given by their paths. */
export class Turns {
  #heartbeats = 0;
  #others = 0;
  /** The server that has accepted the last heartbeat. */
  #acceptedBy: number | undefined;

  constructor(private readonly count: number) {}

  begin(server: number): void {
    this.#heartbeats = this.#others = server;
  }

  next(path: string): number {
    return HEARTBEAT_OR_LEAVE.test(path) ? this.#heartbeats : this.#others;
  }

  noteAnswer(path: string, server: number, next: number, isSuccess: boolean): void {
    this.#others = next;
    if (!HEARTBEAT_OR_LEAVE.test(path)) return;
    this.#heartbeats = next;
    this.#acceptedBy = isSuccess ? server : undefined;
  }

  /** Changes nothing if another request has already left the server. */
  noteSilence(path: string, server: number): void {
    const next = (server + 1) % this.count;
    if (this.#others === server) this.#others = next;
    if (!HEARTBEAT_OR_LEAVE.test(path) || this.#heartbeats !== server) return;
    this.#heartbeats = this.#acceptedBy === server ? next : (this.#acceptedBy ?? next);
    this.#acceptedBy = undefined;
  }
}
