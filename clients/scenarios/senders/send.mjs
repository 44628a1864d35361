// `send CLIENT KEY...`, as ../README.md describes it.
import axios from 'axios';
import got from 'got';
import { NotOwner, Router } from 'baton-client';

const clients = {
  async fetch(url) {
    const response = await fetch(url, { method: 'POST', signal: AbortSignal.timeout(2000) });
    if (response.status === 421) throw new NotOwner();
    if (!response.ok) throw new Error(`status ${response.status}`);
    return response.json();
  },
  async axios(url) {
    return JSON.parse((await axios.post(url, '', { timeout: 2000, responseType: 'text' })).data);
  },
  got: (url) => got.post(url, { timeout: { request: 2000 } }).json(),
};

const [client, ...keys] = process.argv.slice(2);
const router = new Router(process.env.GROUP);
for (const key of keys) {
  const first = key === 'refused' ? [process.env.CLOSED] : [];
  try {
    await router.call(key, (address) => clients[client](`http://${first.pop() ?? address}/${key}`));
    console.log('ok', key);
  } catch (error) {
    console.log('failed', key, error.code, error.message);
  }
}
