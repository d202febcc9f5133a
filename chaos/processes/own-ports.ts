/**
 * Ports for servers that a test or a benchmark starts. Each process that asks has a block of ports to itself, and listens on
 * the block's first one as long as it runs: so no other test takes the port of a node that is down for a while, or that is
 * to start later. They lie below the range from which the system draws the ports of outgoing connections, which could
 * sit on one of ours.
 */
import net from 'node:net';

const PORT_MIN = 10_240;
const PORT_MAX = 32_768;
const BLOCK_PORTS = 1024;

/** The block's first port, and the next to be handed out; null before anybody asked. */
let block: { readonly start: number; next: number } | null = null;
/** Who asks while another is served waits. */
let served: Promise<unknown> = Promise.resolve();

/** Listens there; null when somebody else does. */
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
    holder.unref(); // held until the process ends, and no reason for it to go on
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
  throw new Error(`no ${count} free ports in a row from ${start + 1} to ${start + BLOCK_PORTS - 1}`);
}

/** `count` ports in a row that nobody listens on. None comes again before all others of the block were handed out. */
export async function freePorts(count: number): Promise<number[]> {
  const found = served.then(() => findInARow(count));
  served = found.catch(() => undefined);
  return found;
}
