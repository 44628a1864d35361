// A real server for the tests. BATON names the program.
import { once } from 'node:events';
import { createServer as createHttpServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { launch, missing, until } from './testkit.js';

export { missing, reservePort, until } from './testkit.js';

if (missing && process.env.BATON_NO_SKIPS) throw new Error(missing);

/** The reason to skip tests that need a variable; false if it is set. */
export function lacks(variable) {
  const why = !process.env[variable] && `set ${variable}, or run \`cargo xtask test clients\``;
  if (why && process.env.BATON_NO_SKIPS) throw new Error(why);
  return why;
}

/** A logger that keeps its lines. */
export function recorder() {
  const lines = [];
  const keep = (line) => lines.push(line);
  const count = (pattern) => lines.filter((line) => pattern.test(line)).length;
  return { info: keep, warn: keep, error: keep, lines, count };
}

/** One node with the topic `tenants`. */
export class Server {
  static async start() {
    const server = new Server();
    server.cluster = await launch('--nodes', '1');
    server.address = server.cluster.addresses[0];
    await server.declare('tenants', 6);
    return server;
  }

  async call(method, path, body) {
    try {
      const response = await fetch(`http://${this.address}${path}`, {
        method,
        headers: { 'content-type': 'application/json' },
        body: body && JSON.stringify(body),
      });
      return response.ok ? await response.json() : undefined;
    } catch {
      return undefined;
    }
  }

  /** The partitions of a group that have an owner. */
  async owned(group) {
    const found = await this.call('GET', `/v1/groups/${group}/assignment`);
    return (found?.partitions ?? []).filter((p) => p.owner).map((p) => p.partition);
  }

  declare(topic, partitions) {
    return until(() => this.call('PUT', `/v1/topics/${topic}`, { partitions }));
  }

  /**
   * A proxy in front of the node. `intercept(request, forward)` resolves to `{ status, body }`, as
   * `forward()` does.
   */
  async proxy(t, intercept) {
    const proxy = createHttpServer(async (request, response) => {
      const { method, url } = request;
      const headers = { 'content-type': 'application/json' };
      try {
        const sent = (await text(request)) || undefined;
        const forward = async () => {
          const answer = await fetch(`http://${this.address}${url}`, {
            method,
            headers,
            body: sent,
          });
          return { status: answer.status, body: await answer.text() };
        };
        const { status, body } = await intercept({ method, url, body: sent }, forward);
        response.writeHead(status, headers).end(body);
      } catch {
        response.destroy();
      }
    });
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    t.after(() => proxy.close().closeAllConnections());
    return `127.0.0.1:${proxy.address().port}`;
  }

  /** A member that is silent loses its partitions after 3 s. */
  shortenSessions(group) {
    const setting = { 'consumer.session.timeout.ms': 3_000 };
    return until(() => this.call('PATCH', `/v1/groups/${group}/config`, setting));
  }

  stop() {
    return this.cluster.stop();
  }
}
