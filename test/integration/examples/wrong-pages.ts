/**
 * Finds the wrong pages in a history of requests to the shop, as examples/shop/README.md defines them.
 *
 * All times come from the customers' clock. A request is timestamped before it is sent, and a response after it
 * arrives. So a slow machine can hide a wrong page, but never makes a correct page look wrong.
 */

/** The shop's guarantees. They are repeated here, so that a change to the shop can't loosen the check. */
export const MAX_STALE_MS = 250;
export const ORDERS_MAX = 5;
export const FIRST_TEA_CENTS = 450;
const STOCK: Readonly<Record<string, number>> = { tea: 100_000, teapot: 3 };

export interface Exchange {
  readonly server: number;
  /** Only the tea is viewed and repriced. Its price only rises, so the higher price is the newer one. */
  readonly action: 'login' | 'logout' | 'view' | 'buy' | 'price';
  readonly product?: string;
  /** The requested price. */
  readonly cents?: number;
  /** The user whose cookie was sent. Null if there was no cookie, or if its logout had been acknowledged. */
  readonly user: string | null;
  readonly sentMs: number;
  readonly repliedMs: number;
  readonly status: number;
  readonly page: { readonly user?: string | null; readonly cents?: number; readonly unit?: number };
}

export interface WrongPage {
  readonly kind: 'price' | 'stock' | 'session' | 'limit' | 'status';
  readonly exchange: Exchange;
}

/** 503 means that the outcome is unknown, which is never wrong. 401 and 403 are checked against the sessions. */
const STATUSES = { login: [200], logout: [200], view: [200], buy: [200, 401, 409, 429], price: [200, 403] };

/** The history must contain every request that was sent, and span less time than a session or a rate limit window. */
export function findWrongPages(history: readonly Exchange[]): WrongPage[] {
  const known = history.filter(({ status }) => status !== 503);
  const as = (kind: WrongPage['kind'], found: Exchange[]): WrongPage[] =>
    found.map((exchange) => ({ kind, exchange }));
  return [
    ...as('price', wrongPrices(history)),
    ...as('stock', wrongUnits(known)),
    ...as('session', known.filter(hasWrongUser)),
    ...as('limit', wrongLimits(history)),
    ...as(
      'status',
      known.filter(({ action, status }) => !STATUSES[action].includes(status)),
    ),
  ];
}

/** The lowest price that a page requested at this time may show. */
export function dueCents(history: readonly Exchange[], sentMs: number): number {
  const isDue = ({ action, status, repliedMs }: Exchange): boolean =>
    action === 'price' && status === 200 && repliedMs + MAX_STALE_MS < sentMs;
  return Math.max(FIRST_TEA_CENTS, ...history.filter(isDue).map(({ cents = 0 }) => cents));
}

function wrongPrices(history: readonly Exchange[]): Exchange[] {
  const changes = history.filter(({ action }) => action === 'price');
  return history.filter(({ action, status, page: { cents = 0 }, sentMs, repliedMs }) => {
    if (action !== 'view' || status !== 200) return false;
    const wasSet = changes.some((change) => change.cents === cents && change.sentMs <= repliedMs);
    return cents < dueCents(changes, sentMs) || !(wasSet || cents === FIRST_TEA_CENTS);
  });
}

function wrongUnits(history: readonly Exchange[]): Exchange[] {
  const sold = new Set<string>();
  return history.filter(({ action, status, product = '', page: { unit = 0 } }) => {
    if (action !== 'buy' || status !== 200) return false;
    const isWrong = sold.has(`${product} ${unit}`) || unit < 1 || unit > (STOCK[product] ?? 0);
    sold.add(`${product} ${unit}`);
    return isWrong;
  });
}

function hasWrongUser({ action, status, user, page }: Exchange): boolean {
  if (action === 'login' || action === 'logout') return false;
  if (status === 200) return page.user !== user;
  if (status === 403) return user === 'admin';
  return (status === 401) !== (user === null);
}

/** An order that got a 503 may or may not have been counted. An order that found nothing in stock was counted. */
function wrongLimits(history: readonly Exchange[]): Exchange[] {
  const orders = history.filter(({ action, user }) => action === 'buy' && user !== null);
  const hasPassed = ({ status }: Exchange): boolean => status === 200 || status === 409;
  return orders.filter((order) => {
    const own = orders.filter(({ user }) => user === order.user);
    if (hasPassed(order)) return own.filter(hasPassed).indexOf(order) >= ORDERS_MAX;
    return order.status === 429 && own.filter(({ sentMs }) => sentMs <= order.repliedMs).length <= ORDERS_MAX;
  });
}
