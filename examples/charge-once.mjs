// An impatient customer sends one payment to two servers. The card is charged once, and both servers return the same receipt.
import { randomUUID } from 'node:crypto';
import { connect } from 'quorate/client';

const endpoints = (process.env.QUORATE_ENDPOINTS ?? '127.0.0.1:7600').split(',');
const servers = await Promise.all([1, 2].map(() => connect({ endpoints, deadline: '30s' })));

let charges = 0;
async function chargeCard() {
  return { receipt: ++charges };
}

const key = `example-payment:${randomUUID()}`;
const results = await Promise.all(servers.map((cache) => cache.idempotent(key, chargeCard)));
console.log(results, charges); // prints: [ { receipt: 1 }, { receipt: 1 } ] 1

await Promise.all(servers.map((cache) => cache.close()));
