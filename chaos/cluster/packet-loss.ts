/**
 * Drops packets between nodes, which a proxy can't do. It adds nftables rules for one node on the loopback device,
 * which requires root and the `nft` tool. A shell process owns the rules, and removes them on request or when the harness
 * exits for any reason.
 */
import { spawn, spawnSync } from 'node:child_process';

const HOLD = `trap '' INT TERM HUP
printf '%s' "$1" | nft -f - || exit
echo set
read -r _
nft delete table inet "$2"`;

/** Returns the reason why packet loss isn't available on this machine, or null if it is available. */
export function whyNoPacketLoss(): string | null {
  const { error, status } = spawnSync('nft', ['list', 'tables'], { stdio: 'ignore' });
  if (error !== undefined) return 'requires the nft tool (Debian: apt-get install nftables)';
  return status === 0 ? null : 'requires root';
}

/** The connections that a node opens. Other clusters on this machine use the same address, but other ports. */
interface Outgoing {
  readonly fromAddress: string;
  readonly toPorts: readonly number[];
}

/**
 * Drops the given fraction of the packets to and from a node's port, until the returned function is called. `outgoing`
 * loses packets too, because a link's frames may all travel on the connection that the node opened.
 */
export async function losePackets(
  port: number,
  share: number,
  outgoing?: Outgoing,
): Promise<() => Promise<void>> {
  const table = `quorate_chaos_${port}`;
  const matches = [`tcp sport ${port}`, `tcp dport ${port}`];
  if (outgoing !== undefined) {
    const { fromAddress, toPorts } = outgoing;
    const ports = `{ ${toPorts.join(', ')} }`;
    matches.push(`ip saddr ${fromAddress} tcp dport ${ports}`, `ip daddr ${fromAddress} tcp sport ${ports}`);
  }
  const rule = (match: string): string =>
    `iif lo ${match} numgen random mod 1000 <= ${Math.round(share * 1000) - 1} drop`;
  const rules = `table inet ${table} { chain in { type filter hook input priority 0; ${matches.map(rule).join('; ')}; }; }`;
  const shell = spawn('sh', ['-c', HOLD, 'sh', rules, table], { stdio: ['pipe', 'pipe', 'pipe'] });
  let errorOutput = '';
  shell.stderr.on('data', (bytes: Buffer) => (errorOutput += bytes.toString()));
  const ended = new Promise<void>((resolve) => shell.once('close', () => resolve()));
  const isSet = await Promise.race([
    new Promise<boolean>((resolve) => shell.stdout.once('data', () => resolve(true))),
    ended.then(() => false),
  ]);
  if (!isSet) throw new Error(`nft: ${errorOutput.trim()}`);
  return () => {
    shell.stdin.end();
    return ended;
  };
}
