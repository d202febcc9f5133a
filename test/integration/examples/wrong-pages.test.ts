/** Tests the shop's checker on histories that are barely valid and barely invalid. */
import { expect, it } from 'vitest';

import { findWrongPages, type Exchange } from './wrong-pages.js';

const exchange = (action: Exchange['action'], more: Partial<Exchange>): Exchange => ({
  ...{ server: 0, action, product: 'tea', user: 'ada', sentMs: 0, repliedMs: 5000, status: 200, page: {} },
  ...more,
});
const view = (sentMs: number, cents: number, more = {}): Exchange =>
  exchange('view', { sentMs, page: { user: 'ada', cents }, ...more });
const price = (status: number): Exchange =>
  exchange('price', {
    user: 'admin',
    cents: 451,
    sentMs: 500,
    repliedMs: 1000,
    status,
    page: { user: 'admin' },
  });
const order = (unit: number, more = {}): Exchange =>
  exchange('buy', { page: { user: 'ada', unit }, ...more });
const four = [1, 2, 3, 4].map((unit) => order(unit));
const failed = (status: number): Exchange => exchange('buy', { status });

it.each<[string, Exchange[], string[]]>([
  ['the old price at the bound', [price(200), view(1250, 450)], []],
  ['the old price past the bound', [price(200), view(1251, 450)], ['price']],
  ['either price after a change that failed', [price(503), view(2000, 450), view(2000, 451)], []],
  ['a price before anybody set it', [price(200), view(0, 451, { repliedMs: 499 })], ['price']],
  ['one unit of two products', [order(1), order(1, { product: 'teapot' })], []],
  ['one unit twice', [order(1), order(1)], ['stock']],
  ['units that never were in stock', [order(0), order(4, { product: 'teapot' })], ['stock', 'stock']],
  ["another user's page", [view(0, 450, { user: 'bob' })], ['session']],
  ['a page after the logout', [view(0, 450, { user: null })], ['session']],
  ['a session that was lost', [failed(401)], ['session']],
  ['a sixth order that passes', [...four, failed(409), order(5)], ['limit']],
  ['a fifth order that is rejected', [...four, failed(429)], ['limit']],
  ['either answer after an order that failed', [...four, failed(503), failed(429), order(5)], []],
  ['a page that is missing', [view(0, 450, { status: 404 })], ['status']],
])('%s', (_name, history, kinds) => {
  expect(findWrongPages(history).map(({ kind }) => kind)).toEqual(kinds);
});
