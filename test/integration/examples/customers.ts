/** The load on the shop: one administrator who raises a price, a reader at each server, and three buyers. It records all requests. */
import { FIRST_TEA_CENTS, ORDERS_MAX, type Exchange } from './wrong-pages.js';
import { pace } from '../../support/real-time.mjs';

/** The pause between a customer's requests. It limits the load, and no check depends on it. */
const PAUSE_MS = 10;

interface Login {
  readonly user: string | null;
  readonly cookie: string;
}

const GUEST: Login = { user: null, cookie: '' };

export class Customers {
  /** A request in flight is recorded with status 503, since its outcome is unknown. */
  readonly history: Exchange[] = [];
  private isStopped = false;
  private cents = FIRST_TEA_CENTS;
  private buyers = 0;
  private admin: Login | null = null;
  private readonly ended: Promise<unknown>;

  /** `name` keeps these users apart from those of other runs in the cluster. */
  constructor(
    private readonly urls: readonly string[],
    private readonly name: string,
  ) {
    const visits = [
      () => this.raisePrice(),
      ...urls.map((_url, server) => () => this.send(server, GUEST, 'view')),
      ...[0, 1, 0].map((server) => () => this.shop(server)),
    ];
    this.ended = Promise.all(
      visits.map(async (visit) => {
        while (!this.isStopped) await visit();
      }),
    );
    // `stop` rejects with this error.
    this.ended.catch(() => undefined);
  }

  /** Resolves when no request is in flight. Rejects if a server failed to respond. */
  async stop(): Promise<void> {
    this.isStopped = true;
    await this.ended;
  }

  private async raisePrice(): Promise<void> {
    const cents = ++this.cents;
    const admin = (this.admin ??= await this.logIn(0, 'admin'));
    if (admin !== null) await this.send(cents % 2, admin, 'price', { cents });
    await pace(10 * PAUSE_MS);
  }

  /** A new user exceeds the order limit at both servers at once, logs out, and returns with the old cookie. */
  private async shop(server: number): Promise<void> {
    const login = await this.logIn(server, `${this.name}-${++this.buyers}`);
    if (login === null) return;
    await this.send(1 - server, login, 'view');
    for (let sent = 0; sent <= ORDERS_MAX; sent += 2) {
      const product = sent === 0 ? 'teapot' : 'tea';
      await Promise.all([0, 1].map((at) => this.send(at, login, 'buy', { product })));
    }
    const { status } = await this.send(server, login, 'logout');
    if (status === 200) await this.send(1 - server, { ...login, user: null }, 'view');
  }

  private async logIn(server: number, user: string): Promise<Login | null> {
    const { status, headers } = await this.send(server, { user, cookie: '' }, 'login');
    return status === 200 ? { user, cookie: String(headers.get('set-cookie')?.split(';')[0]) } : null;
  }

  private async send(
    server: number,
    { user, cookie }: Login,
    action: Exchange['action'],
    { product = 'tea', cents = 0 } = {},
  ): Promise<Response> {
    const path = {
      login: `login/${user}`,
      logout: 'logout',
      view: `products/${product}`,
      buy: `buy/${product}`,
      price: `price/${product}?cents=${cents}`,
    }[action];
    // Connections aren't reused, because a server may close an idle connection just as the next request is sent.
    const headers = { cookie, connection: 'close' };
    const asked = { server, action, product, cents, user, sentMs: performance.now() };
    const index = this.history.push({ ...asked, repliedMs: Infinity, status: 503, page: {} }) - 1;
    const response = await fetch(`${this.urls[server]}/${path}`, {
      method: action === 'view' ? 'GET' : 'POST',
      headers,
    });
    const page = (await response.json()) as Exchange['page'];
    this.history[index] = { ...asked, repliedMs: performance.now(), status: response.status, page };
    await pace(PAUSE_MS);
    return response;
  }
}
