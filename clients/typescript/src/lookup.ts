// Host names for the lease thread. `dns.lookup` waits in libuv's thread pool, behind the program's
// crypto, zlib and file jobs. So a connection uses the last result, which is refreshed meanwhile.
import { lookup as resolve, type LookupAddress } from 'node:dns';
import type { LookupFunction } from 'node:net';

type Result = LookupAddress[] | NodeJS.ErrnoException;

export class Resolver {
  readonly #known = new Map<string, LookupAddress[]>();
  readonly #running = new Map<string, Promise<Result>>();
  readonly #turns = new Map<string, number>();

  /** For the option `lookup` of a connection. Only the first use of a name waits. */
  readonly lookup: LookupFunction = (hostname, options, done) => {
    const fresh = this.refresh(hostname);
    void Promise.resolve(this.#known.get(hostname) ?? fresh).then((result) => {
      if (!Array.isArray(result)) {
        done(result, []);
        return;
      }
      const first = (this.#turns.get(hostname) ?? 0) % result.length;
      if (options.all) done(null, [...result.slice(first), ...result.slice(0, first)]);
      else done(null, result[first]?.address ?? '', result[first]?.family);
    });
  };

  /** Starts with the next address: a node that accepts connections may still not serve. */
  rotate(hostname: string): void {
    this.#turns.set(hostname, (this.#turns.get(hostname) ?? 0) + 1);
  }

  /** A failure keeps the last addresses. */
  refresh(hostname: string): Promise<Result> {
    const running =
      this.#running.get(hostname) ??
      new Promise<Result>((done) => {
        resolve(hostname, { all: true }, (error, addresses) => {
          this.#running.delete(hostname);
          if (!error) this.#known.set(hostname, addresses);
          done(error ?? addresses);
        });
      });
    this.#running.set(hostname, running);
    return running;
  }
}
