/**
 * Packets between nodes that are lost for good, which a proxy can't do: a rule of nftables on the loopback device, for one port
 * of the run. It takes root and the tool `nft`. A shell holds the rule, and takes it away once told so or when we are gone,
 * whatever ended us.
 */
import { spawn, spawnSync } from 'node:child_process';

const HOLD = `trap '' INT TERM HUP
printf '%s' "$1" | nft -f - || exit
echo set
read -r _
nft delete table inet "$2"`;

/** Why packets can't be lost here; null: they can. */
export function whyNoPacketLoss(): string | null {
  const { error, status } = spawnSync('nft', ['list', 'tables'], { stdio: 'ignore' });
  if (error !== undefined) return 'it takes the tool nft (Debian: apt-get install nftables)';
  return status === 0 ? null : 'it takes root';
}

/** Of the packets from and to a port this share is lost, until what is returned is called. */
export async function losePackets(port: number, share: number): Promise<() => Promise<void>> {
  const table = `quorate_chaos_${port}`;
  const rule = (end: string): string =>
    `iif lo tcp ${end} ${port} numgen random mod 1000 <= ${Math.round(share * 1000) - 1} drop`;
  const rules = `table inet ${table} { chain in { type filter hook input priority 0; ${rule('sport')}; ${rule('dport')}; }; }`;
  const shell = spawn('sh', ['-c', HOLD, 'sh', rules, table], { stdio: ['pipe', 'pipe', 'pipe'] });
  let complaint = '';
  shell.stderr.on('data', (bytes: Buffer) => (complaint += bytes.toString()));
  const ended = new Promise<void>((resolve) => shell.once('close', () => resolve()));
  const isSet = await Promise.race([
    new Promise<boolean>((resolve) => shell.stdout.once('data', () => resolve(true))),
    ended.then(() => false),
  ]);
  if (!isSet) throw new Error(`nft: ${complaint.trim()}`);
  return () => {
    shell.stdin.end();
    return ended;
  };
}
