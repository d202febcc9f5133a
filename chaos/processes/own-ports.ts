/**
 * Allocates ports for servers that tests and benchmarks start. Each process reserves a block of ports by listening on
 * the block's first port until it exits. This keeps other tests from taking the port of a node that is temporarily down
 * or hasn't started yet. The blocks are below the ephemeral port range, so outgoing connections can't occupy them
 * either.
 */
import net from 'node:net';

const PORT_MIN = 10_240;
const PORT_MAX = 32_768;
const BLOCK_PORTS = 1024;

/** The block's first port and the next port to allocate. Null until the first request. */
let block: { readonly start: number; next: number } | null = null;
/** Serializes concurrent requests. */
let served: Promise<unknown> = Promise.resolve();

/** Listens on the port. Returns null if it is in use. */
async function listenOn(port: number): Promise<net.Server | null> {
  const server = net.createServer();
  return new Promise((resolve) => {
    server.once('error', () => resolve(null));
    server.listen(port, '127.0.0.1', () => resolve(server));
  });
}

async function isFree(port: number): Promise<boolean> {
  const server = await listenOn(port);
  if (server === null) return false;
  return new Promise((resolve) => server.close(() => resolve(true)));
}

async function takeBlock(): Promise<{ start: number; next: number }> {
  for (let start = PORT_MIN; start < PORT_MAX; start += BLOCK_PORTS) {
    const holder = await listenOn(start);
    if (holder === null) continue;
    holder.unref(); // held until the process exits, without keeping it alive
    return { start, next: start + 1 };
  }
  throw new Error(`no free block of ${BLOCK_PORTS} ports from ${PORT_MIN} to ${PORT_MAX}`);
}

async function findInARow(count: number): Promise<number[]> {
  block ??= await takeBlock();
  const { start } = block;
  const found: number[] = [];
  for (let looked = 0; looked < 2 * BLOCK_PORTS; looked++) {
    if (found.length === count) return found;
    if (block.next === start + BLOCK_PORTS) {
      block.next = start + 1;
      found.length = 0;
    }
    const port = block.next++;
    if (await isFree(port)) found.push(port);
    else found.length = 0;
  }
  throw new Error(
    `can't find ${count} consecutive free ports from ${start + 1} to ${start + BLOCK_PORTS - 1}`,
  );
}

/** Returns `count` consecutive free ports. A port isn't reused until the rest of the block has been allocated. */
export async function freePorts(count: number): Promise<number[]> {
  const found = served.then(() => findInARow(count));
  served = found.catch(() => undefined);
  return found;
}
