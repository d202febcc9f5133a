/**
 * Drops packets between nodes, which a proxy can't do. It adds an nftables rule for one port on the loopback device,
 * which requires root and the `nft` tool. A shell process owns the rule, and removes it on request or when the harness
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

/** Drops the given fraction of the packets to and from a port, until the returned function is called. */
export async function losePackets(port: number, share: number): Promise<() => Promise<void>> {
  const table = `quorate_chaos_${port}`;
  const rule = (end: string): string =>
    `iif lo tcp ${end} ${port} numgen random mod 1000 <= ${Math.round(share * 1000) - 1} drop`;
  const rules = `table inet ${table} { chain in { type filter hook input priority 0; ${rule('sport')}; ${rule('dport')}; }; }`;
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
