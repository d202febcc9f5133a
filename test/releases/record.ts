/** Records the contents of a release archive (release-archive.ts), using a real node and the SDK of this build. */
import { randomBytes } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import {
  createNodes,
  startCluster,
  until,
  untilReady,
  type Sandbox,
  type ServerNode,
} from '../../chaos/processes/process-cluster.js';
import type { PlanInfo } from '../../src/foundation/ports/index.js';
import { connect, type CacheClient } from '../../src/roots/sdk.js';
import { runInProcess } from '../support/processes/run-in-process.js';
import { ByteClient, readKeys, readVersions, type Exchange } from './contents.js';
import { LIBRARY, redisWrites } from './redis-samples.js';
import type { Files, Recording } from './release-archive.js';
import { writeSdkSamples, type WrittenSample } from './sdk-samples.js';

/** Files that hold no data that a node needs, or that contain paths and ports of the machine. */
const OMITTED = /\/(audit\/|cold\/|ballast$|settings\.json$|LOG(\.old)?$|LOCK$|OPENINGS$|PROCESS$)/;

/** The cluster stores the absolute path of its last backup. On Linux, this one says nothing about the machine. */
const TARGETS = existsSync('/proc/self/cwd') ? '/proc/self/cwd' : '.';

/** No recorded key may expire this soon. */
const LASTING_MS = 90 * 365 * 86_400_000;

const SETUP = [
  'rules set limited:* --max-memory 1mb --ordered --yes',
  'rules set cold:* --max-memory 64kb --max-disk 10mb --yes',
  'rules set {evicted}:* --max-memory 24kb --evict lru --yes',
  'rules set session:* --ttl 30m --evict volatile-lru --yes',
  'rules set queue:* --evict never --redeliver --yes',
  'config set erase.withinMs 24h',
  'config set shards.splitLoad 25000',
  'config set limits.valueBytesMax 2mb',
  'place prefix placed:',
  'role set placed --read placed:*',
  'user add web --role placed --no-password --subject CN=web --max-requests 5000',
];

/** The fields of a rule that don't depend on the shards. */
const RULE_FIELDS = ['pattern', 'maxMemoryBytes', 'maxDiskBytes', 'ttlMs', 'evict', 'redeliver', 'ordered'];

export function addDirectory(files: Files, name: string, directory: string): void {
  for (const entry of readdirSync(directory, { recursive: true, encoding: 'utf8' }).sort()) {
    const file = path.join(directory, entry);
    const archived = `${name}/${entry.replaceAll(path.sep, '/')}`;
    if (statSync(file).isFile() && !OMITTED.test(archived)) files.set(archived, readFileSync(file));
  }
}

/** Runs a CLI command that must succeed, and returns its JSON output. */
export async function runOn<T = object>(node: ServerNode, ...words: string[]): Promise<T> {
  const { code, out, err } = await runInProcess(...words, '--json', '--endpoint', node.grpc);
  if (code !== 0) throw new Error(`quorate ${words.join(' ')} exited with code ${code}: ${err}`);
  return JSON.parse(out) as T;
}

export async function withClients<T>(
  node: ServerNode,
  work: (client: ByteClient, cache: CacheClient) => Promise<T>,
): Promise<T> {
  const cache = await connect({ endpoints: [node.grpc], deadline: '60s' });
  const client = new ByteClient(node);
  try {
    return await work(client, cache);
  } finally {
    client.close();
    await cache.close();
  }
}

/** The last split that was started. */
export async function splitOf(node: ServerNode): Promise<PlanInfo | undefined> {
  const { plans } = await runOn<{ plans: PlanInfo[] }>(node, 'plan', 'list');
  return plans
    .filter(({ kind }) => kind === 'split')
    .sort((a, b) => a.id - b.id)
    .at(-1);
}

/** Waits until the new shard owns some of its slots, and has received keys of further ones. */
async function untilMidSplit(node: ServerNode): Promise<void> {
  await until(async () => {
    const split = await splitOf(node);
    if (split?.state !== 'running') throw new Error(`the split is ${split?.state}`);
    const { phase, movedSlotCount = 0, sentKeys = 0 } = split.slotMigration ?? {};
    return phase === 'copying' && movedSlotCount > 0 && sentKeys > 0;
  }, 'the split has moved some of its slots');
}

function areLasting(keys: readonly Exchange[]): boolean {
  return keys.every(([[name], reply], i) => {
    // A key that has expired is counted until it is removed.
    if (name === 'KEYS') return keys[i - 1]?.[1] === (reply as string[]).length;
    return name !== 'PEXPIRETIME' || reply === -1 || Number(reply) > Date.now() + LASTING_MS;
  });
}

/** Reads the rules, users, roles and placements, without what depends on the shards or on the build. */
export async function readDefinitions(node: ServerNode): Promise<Recording['definitions']> {
  const { rules } = await runOn<{ rules: Record<string, unknown>[] }>(node, 'rules', 'list');
  const { users } = await runOn<{ users: object[] }>(node, 'user', 'list');
  const { roles } = await runOn<{ roles: { builtIn: boolean }[] }>(node, 'role', 'list');
  const { placements } = await runOn<{ placements: { prefix: string }[] }>(node, 'place', 'list');
  return {
    rules: rules.map((rule) => Object.fromEntries(RULE_FIELDS.map((field) => [field, rule[field]]))),
    users,
    roles: roles.filter(({ builtIn }) => !builtIn),
    placements: placements.map(({ prefix }) => ({ prefix })),
  };
}

/** Writes the samples to a node, once for each place in which the node stores data. */
class Recorder {
  private readonly sdk: WrittenSample[] = [];

  constructor(
    private readonly node: ServerNode,
    private readonly login: Recording['login'],
  ) {}

  async write(prefix: string): Promise<void> {
    await withClients(this.node, async (client, cache) => {
      for (const line of redisWrites(prefix)) await client.call(line.split(' '));
      this.sdk.push(...(await writeSdkSamples(cache, prefix)));
    });
  }

  read(): Promise<Recording> {
    return withClients(this.node, async (client, cache) => {
      let keys: Exchange[] = [];
      await until(async () => areLasting((keys = await readKeys(client))), 'the short-lived keys are gone');
      const firstDatabase = keys.slice(keys.findLastIndex(([[name]]) => name === 'SELECT'));
      const strings = firstDatabase.flatMap(([[name, key = '']]) => (name === 'GET' ? [key] : []));
      const versions = await readVersions(cache, strings);
      const definitions = await readDefinitions(this.node);
      return { keys, versions, sdk: [...this.sdk], definitions, login: this.login };
    });
  }
}

async function configure(node: ServerNode): Promise<Recording['login']> {
  for (const line of SETUP) await runOn(node, ...line.split(' '));
  await withClients(node, async (client) => {
    await client.call('ACL SETUSER ada on >secret ~ada:* &news:* +get'.split(' '));
    await client.call('ACL SETUSER former off >secret ~* +@all'.split(' '));
    await client.call(['FUNCTION', 'LOAD', LIBRARY]);
  });
  // No token can be valid for longer.
  const { token } = await runOn<{ token: string }>(node, 'token', 'create', 'web', 'first', '--ttl', '3650d');
  return { token, expiresAtMs: Date.now() + 3650 * 86_400_000 };
}

/** Creates an encrypted backup, and archives the log that `work` writes. */
async function archiving(
  sandbox: Sandbox,
  node: ServerNode,
  work: () => Promise<Recording>,
): Promise<Recording> {
  const target = [`${TARGETS}/archive`, '--key-file', 'archive.key', '--json'];
  const archiver = sandbox.start([
    'backup',
    'archive',
    ...target,
    '--interval',
    '1s',
    '--endpoint',
    node.grpc,
  ]);
  const lastCutMs = (): number => {
    if (archiver.isEnded) throw new Error(`the archive has stopped: ${archiver.err}`);
    return Number([...archiver.out.matchAll(/"cutMs":\s*(\d+)\D/g)].at(-1)?.[1] ?? 0);
  };
  await until(() => lastCutMs() > 0, 'the backup is complete');
  const recording = await work();
  const writtenMs = Date.now();
  await until(() => lastCutMs() > writtenMs, 'the log is archived');
  await archiver.kill('SIGINT');
  return recording;
}

export async function record(sandbox: Sandbox): Promise<Files> {
  const files: Files = new Map();
  const addJson = (name: string, recording: Recording): void =>
    void files.set(name, Buffer.from(JSON.stringify(recording)));
  for (const name of ['archive.key', 'master.key']) {
    const key = Buffer.from(randomBytes(32).toString('hex'));
    writeFileSync(sandbox.path(name), key, { mode: 0o600 });
    files.set(name, key);
  }
  const [node] = (await createNodes(sandbox, 1, ['--label', 'host=release'])) as [ServerNode];
  await startCluster(sandbox, [node], 2, ['--replicas', '1']);
  const recorder = new Recorder(node, await configure(node));
  const run = async (...words: string[]): Promise<void> => {
    const { code, err } = await sandbox.run(...words, '--endpoint', node.grpc);
    if (code !== 0) throw new Error(`quorate ${words.join(' ')} exited with code ${code}: ${err}`);
  };

  await recorder.write('checkpoint:');
  await runOn(node, 'shard', 'split', '1');
  addJson('backup.json', await recorder.read());
  // A backup makes every shard write a checkpoint, so the later writes are only in the log.
  await run('backup', 'create', `${TARGETS}/backup`);
  const archived = await archiving(sandbox, node, async () => {
    await recorder.write('log:');
    return recorder.read();
  });
  addJson('archive.json', archived);

  // A restart moves the journal's entries into LevelDB, so the last writes are only in the journal.
  await node.kill();
  node.start();
  await untilReady(node, 'the node is ready again');
  await runOn(node, 'config', 'set', 'shards.copyBytesPerSecondMax', '32kb');
  await runOn(node, 'shard', 'split', '2', '--no-wait');
  await untilMidSplit(node);
  await runOn(node, 'config', 'set', 'shards.copyBytesPerSecondMax', '1kb');
  await recorder.write('journal:');
  addJson('data.json', await recorder.read());
  await run('export', 'export.jsonl');
  await untilMidSplit(node);
  await node.kill();
  files.set('export.jsonl', readFileSync(sandbox.path('export.jsonl')));
  addDirectory(files, 'golden', 'test/golden');
  addDirectory(files, 'data', node.directory);
  for (const name of ['backup', 'archive']) addDirectory(files, name, sandbox.path(name));

  // This copy has encrypted checkpoints of the unfinished split, and its last writes are only in the encrypted journal.
  node.start([], ['--encryption-key-file', 'master.key']);
  await until(() => node.log().includes('all files are encrypted'), 'the node has encrypted its files');
  await recorder.write('encrypted:');
  addJson('encrypted.json', await recorder.read());
  await untilMidSplit(node);
  await node.kill();
  addDirectory(files, 'encrypted', node.directory);
  return files;
}
