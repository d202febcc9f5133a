// A stand-in for your database: rows in memory, behind HTTP, so that both web servers share them.
// It has no transactions. Two buyers who read the stock at the same time would get the same unit.
import { createServer } from 'node:http';
import { readJson, listen } from './http.mjs';

/** Returns the database's URL. */
export function serveDatabase() {
  const rows = new Map([
    ['tea', { name: 'Green tea', cents: 450, stock: 100_000 }],
    ['teapot', { name: 'Iron teapot', cents: 3900, stock: 3 }],
  ]);
  /** For each row, the highest fencing token so far. A lower token comes from a process that has lost its lock. */
  const tokens = new Map();

  const server = createServer(async (request, response) => {
    const { id, changes, token } = await readJson(request);
    if (token < tokens.get(id)) return response.writeHead(409).end();
    if (token !== undefined) tokens.set(id, token);
    if (changes && rows.has(id)) Object.assign(rows.get(id), changes);
    response.end(JSON.stringify(rows.get(id) ?? null));
  });
  return listen(server, 0);
}

/** Both methods return the row, or null. Pass the fencing token if you hold the row's lock. */
export function connectDatabase(url) {
  async function query(body) {
    const response = await fetch(url, { method: 'POST', body: JSON.stringify(body) });
    if (!response.ok) throw new Error(`another process now holds the lock on ${body.id}`);
    return response.json();
  }
  return {
    select: (id, token) => query({ id, token }),
    update: (id, changes, token) => query({ id, changes, token }),
  };
}
