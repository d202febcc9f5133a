// Starts the shop: the stand-in database in this process, and a web server for each port in a process of its own.
import { fork } from 'node:child_process';
import { serveDatabase } from './database.mjs';

const ports = (process.env.PORTS ?? '8001,8002').split(',');
const databaseUrl = await serveDatabase();

for (const port of ports) {
  const env = { ...process.env, PORT: port, DATABASE_URL: databaseUrl };
  // A web server ends when this process does, and the other way round.
  fork(new URL('server.mjs', import.meta.url), { env }).on('exit', () => process.exit(1));
}
