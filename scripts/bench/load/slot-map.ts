/** Fetches the slot map, which shows the node that leads each slot. */
import { openSocket } from './open-socket.js';
import { parseReply, slotOwners } from './resp-values.js';

/** For each node's cluster listener, the address that the load uses instead. */
export type Detours = Readonly<Record<string, string>>;

/**
 * `address` is a cluster listener. Retries for up to ten seconds, because a shard's slots briefly have no owner during
 * an election.
 */
export async function fetchSlotMap(
  address: string,
  caFile: string,
  detours: Detours = {},
): Promise<ReturnType<typeof slotOwners>> {
  const endMs = performance.now() + 10_000;
  for (;;) {
    const reply = await ask(address, caFile, ['CLUSTER', 'SLOTS']);
    try {
      const { addresses, ownerOf } = slotOwners(reply);
      return { addresses: addresses.map((each) => detours[each] ?? each), ownerOf };
    } catch (error) {
      if (performance.now() > endMs) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, 200));
  }
}

function ask(address: string, caFile: string, args: readonly string[]): Promise<ReturnType<typeof slotsOf>> {
  return new Promise((resolve, reject) => {
    const socket = openSocket(address, caFile);
    let text = '';
    socket.on('error', reject);
    socket.on('data', (bytes) => {
      text += bytes.toString('latin1');
      try {
        const slots = slotsOf(text);
        if (slots === null) return;
        resolve(slots);
      } catch (error) {
        reject(error as Error);
      }
      socket.destroy();
    });
    socket.write(`*${args.length}\r\n${args.map((word) => `$${word.length}\r\n${word}\r\n`).join('')}`);
  });
}

function slotsOf(text: string): NonNullable<ReturnType<typeof parseReply>>['value'] | null {
  return parseReply(text)?.value ?? null;
}
