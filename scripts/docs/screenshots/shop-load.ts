/**
 * A light load that resembles a web shop: sessions, carts and products, with a few hot keys and a rate that rises and
 * falls.
 */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { Redis } from 'ioredis';

const PRODUCTS = 4_000;
const SESSIONS = 6_000;
const CLIENT_NAMES = ['storefront', 'checkout', 'search', 'recommendations'];

const below = (limit: number): number => Math.floor(Math.random() * limit);
/** Returns a random number below `limit`. Low numbers are far more likely. */
const popular = (limit: number): number => Math.floor(limit ** Math.random());

function product(id: number): string {
  const stock = { berlin: id % 40, lyon: id % 17 };
  const image = randomBytes(48).toString('base64url');
  return JSON.stringify({ id, name: `Trail shoe ${id}`, price: { amount: 4900 + id, currency: 'EUR' }, tags: ['outdoor', 'sale'], stock, image });
}

export class ShopLoad {
  private readonly clients: Redis[];
  private isStopped = false;

  /** Connects one client to each of these Redis ports. */
  constructor(ports: readonly number[]) {
    this.clients = ports.map((port, i) =>
      new Redis(port, '127.0.0.1', { connectionName: CLIENT_NAMES[i % CLIENT_NAMES.length] ?? '', enableAutoPipelining: true }).on('error', () => undefined),
    );
  }

  /** Writes the initial keys. Failed writes are ignored, and only cause misses later. */
  async fill(): Promise<void> {
    const client = this.clients[0] as Redis;
    for (let first = 0; first < SESSIONS; first += 500) {
      const ids = Array.from({ length: 500 }, (_, i) => first + i);
      await Promise.allSettled([
        ...ids.filter((id) => id < PRODUCTS).map((id) => client.set(`product:${id}`, product(id), 'EX', 3600)),
        ...ids.map((id) => client.set(`session:${id}`, randomBytes(400), 'EX', 1800)),
      ]);
    }
    const pages = ['report:2026-q4', 'sitemap:en', 'sitemap:de', 'page:/sale', 'search:index:shoes', 'page:/', 'feed:prices'];
    for (const [i, key] of pages.entries()) await client.set(key, randomBytes(Math.round(900_000 / (i + 1))), 'EX', 600 * (i + 1)).catch(() => undefined);
  }

  /** Runs until `stop`. */
  async run(): Promise<void> {
    await Promise.all(this.clients.map((client) => this.shop(client)));
  }

  stop(): void {
    this.isStopped = true;
    for (const client of this.clients) client.disconnect();
  }

  private async shop(client: Redis): Promise<void> {
    while (!this.isStopped) {
      const seconds = performance.now() / 1000;
      const visits = Math.round(3 + Math.sin(seconds / 7) + Math.random());
      const offer = `offer:${Math.floor(seconds / 30)}`;
      const commands = Array.from({ length: visits }, (): Promise<unknown>[] => [
        client.get(`product:${popular(PRODUCTS * 1.5)}`),
        client.get(`session:${below(SESSIONS * 1.1)}`),
        below(5) === 0 ? client.incr(offer) : client.set(`cart:${below(20_000)}`, `{"items":[${popular(PRODUCTS)}]}`, 'EX', 900),
      ]);
      await Promise.allSettled([...commands.flat(), sleep(150)]);
    }
  }
}
