// Starts the shop. The stand-in database runs in this process, and each web server runs in a child process.
import { fork } from 'node:child_process';
import { serveDatabase } from './database.mjs';

const ports = (process.env.PORTS ?? '8001,8002').split(',');
const databaseUrl = await serveDatabase();

for (const port of ports) {
  const env = { ...process.env, PORT: port, DATABASE_URL: databaseUrl };
  // The web servers exit when this process exits, and vice versa.
  fork(new URL('server.mjs', import.meta.url), { env }).on('exit', () => process.exit(1));
}
