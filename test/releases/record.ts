/** Records the contents of a release archive (release-archive.ts), using a real node of this build. */
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { ReplyError, RespClient, type Reply } from '../../chaos/clients/resp-client.js';
import {
  createNodes,
  startCluster,
  until,
  untilReady,
  type Sandbox,
} from '../../chaos/processes/process-cluster.js';
import type { Files, RecordedReplies } from './release-archive.js';

/** The year 2200, so that the recorded keys never expire in a test. */
const EXPIRY_MS = 7_258_118_400_000;

/** More elements than the packed encoding holds, so that both encodings of each collection are recorded. */
const LARGE_COUNT = 600;

/** Files that hold no data that a node needs, or that contain paths and ports of the machine. */
const OMITTED = /\/(audit\/|cold\/|ballast$|settings\.json$|LOG(\.old)?$|LOCK$|OPENINGS$|PROCESS$)/;

const split = (line: string): string[] => line.split(' ');

/** Writes one key of each type and encoding. */
function writes(prefix: string): string[] {
  const many = (element: (i: number) => string): string =>
    Array.from({ length: LARGE_COUNT }, (_, i) => element(i)).join(' ');
  return [
    `SET ${prefix}string héllo`,
    `SET ${prefix}expiring value PXAT ${EXPIRY_MS}`,
    `INCRBY ${prefix}counter 41`,
    `SETRANGE ${prefix}large 300000 end`,
    `SET ${prefix}deleted value`,
    `DEL ${prefix}deleted`,
    `RPUSH ${prefix}list a b c`,
    `RPUSH ${prefix}large-list ${many((i) => `e${i}`)}`,
    `HSET ${prefix}hash field value`,
    `HSET ${prefix}large-hash ${many((i) => `f${i} v${i}`)}`,
    `HSETEX ${prefix}expiring-hash PXAT ${EXPIRY_MS} FIELDS 1 field value`,
    `HSETEX ${prefix}large-expiring-hash PXAT ${EXPIRY_MS} FIELDS ${LARGE_COUNT} ${many((i) => `f${i} v${i}`)}`,
    `PFADD ${prefix}hyperloglog a b c`,
    `GEOADD ${prefix}places 13.4 52.5 berlin`,
    `SET limited:${prefix} indexed`,
    `SETRANGE cold:${prefix} 100000 end`,
    `SADD ${prefix}set member`,
    `SADD ${prefix}large-set ${many((i) => `m${i}`)}`,
    `ZADD ${prefix}zset 1.5 a 2 b`,
    `ZADD ${prefix}large-zset ${many((i) => `${i} m${i}`)}`,
    `XADD ${prefix}stream 1-1 field value`,
    `XGROUP CREATE ${prefix}stream workers 0`,
    `XREADGROUP GROUP workers ada STREAMS ${prefix}stream >`,
    `MSET ${prefix}first 1 ${prefix}second 2 ${prefix}third 3 ${prefix}fourth 4`,
    `EVAL return(redis.call('INCR',KEYS[1])) 1 ${prefix}counter`,
    'SELECT 3',
    `SET ${prefix}string other-database`,
    'SELECT 0',
  ];
}

/** Reads what `writes` wrote, without depending on the order of unordered collections. */
function reads(prefix: string): string[] {
  return [
    `MGET ${prefix}string ${prefix}counter ${prefix}deleted`,
    `PEXPIRETIME ${prefix}expiring`,
    `GETRANGE ${prefix}large 300000 -1`,
    `LRANGE ${prefix}list 0 -1`,
    `LRANGE ${prefix}large-list 0 -1`,
    `HGETALL ${prefix}hash`,
    `HLEN ${prefix}large-hash`,
    `HGET ${prefix}large-hash f599`,
    `HPEXPIRETIME ${prefix}expiring-hash FIELDS 1 field`,
    `HPEXPIRETIME ${prefix}large-expiring-hash FIELDS 1 f599`,
    `PFCOUNT ${prefix}hyperloglog`,
    `GEOHASH ${prefix}places berlin`,
    `GET limited:${prefix}`,
    `GETRANGE cold:${prefix} 100000 -1`,
    `SMEMBERS ${prefix}set`,
    `SCARD ${prefix}large-set`,
    `SISMEMBER ${prefix}large-set m599`,
    `ZRANGE ${prefix}zset 0 -1 WITHSCORES`,
    `ZRANGE ${prefix}large-zset 0 -1`,
    `XRANGE ${prefix}stream - +`,
    `XPENDING ${prefix}stream workers`,
    `MGET ${prefix}first ${prefix}second ${prefix}third ${prefix}fourth`,
    'SELECT 3',
    `GET ${prefix}string`,
    'SELECT 0',
  ];
}

async function call(client: RespClient, command: string[]): Promise<Reply> {
  const reply = await client.call(...command);
  if (reply instanceof ReplyError) throw new Error(`${command[0]} failed: ${reply.text}`);
  return reply;
}

async function recordReplies(client: RespClient, lines: string[]): Promise<RecordedReplies> {
  const replies: RecordedReplies = [];
  for (const line of [...lines, 'DBSIZE', 'FCALL seven 0', 'ACL LIST'])
    replies.push([split(line), await call(client, split(line))]);
  return replies;
}

export function addDirectory(files: Files, name: string, directory: string): void {
  for (const entry of readdirSync(directory, { recursive: true, encoding: 'utf8' }).sort()) {
    const file = path.join(directory, entry);
    const archived = `${name}/${entry.replaceAll(path.sep, '/')}`;
    if (statSync(file).isFile() && !OMITTED.test(archived)) files.set(archived, readFileSync(file));
  }
}

export async function record(sandbox: Sandbox): Promise<Files> {
  const [node] = await createNodes(sandbox, 1, ['--label', 'host=release']);
  if (!node) throw new Error('no node was created');
  await startCluster(sandbox, [node], 2, ['--replicas', '1']);
  let client = await RespClient.connect(node.resp);
  const run = async (...args: string[]): Promise<string> => {
    const { code, out, err } = await sandbox.run(...args, '--endpoint', node.grpc);
    if (code !== 0) throw new Error(`quorate ${args.join(' ')} exited with code ${code}: ${err}`);
    return out;
  };
  writeFileSync(sandbox.path('backup.key'), randomBytes(32).toString('hex'));

  await run('rules', 'set', 'limited:*', '--max-memory', '1mb', '--ordered', '--yes');
  await run('rules', 'set', 'cold:*', '--max-memory', '64kb', '--max-disk', '10mb', '--yes');
  await run('config', 'set', 'erase.withinMs', '24h');
  await run('config', 'set', 'shards.splitLoad', '25000');
  await run('config', 'set', 'limits.valueBytesMax', '2mb');
  await run('place', 'prefix', 'placed:');
  await call(client, split('ACL SETUSER ada on >secret ~ada:* +get'));
  await call(client, [
    'FUNCTION',
    'LOAD',
    "#!lua name=lib\nredis.register_function('seven', function() return 7 end)",
  ]);
  for (const line of writes('checkpoint:')) await call(client, split(line));
  await run('shard', 'split', '1');
  await until(async () => (await run('rules', 'list', '--json')).includes('"coldKeys": 1'), 'a key is cold');
  // A backup makes every shard write a checkpoint, so the later writes are only in the log.
  await run('backup', 'create', 'backup', '--key-file', 'backup.key');
  const backup = await recordReplies(client, reads('checkpoint:'));
  for (const line of writes('log:')) await call(client, split(line));

  // A restart moves the journal's entries into LevelDB, so the last writes are only in the journal.
  await node.kill();
  node.start();
  await untilReady(node, 'the node is ready again');
  client = await RespClient.connect(node.resp);
  for (const line of writes('journal:')) await call(client, split(line));
  const data = await recordReplies(client, ['checkpoint:', 'log:', 'journal:'].flatMap(reads));
  await run('export', 'export.jsonl');
  await node.kill();

  const files: Files = new Map([
    ['data.json', Buffer.from(JSON.stringify(data))],
    ['backup.json', Buffer.from(JSON.stringify(backup))],
    ['backup.key', readFileSync(sandbox.path('backup.key'))],
    ['export.jsonl', readFileSync(sandbox.path('export.jsonl'))],
  ]);
  addDirectory(files, 'golden', 'test/golden');
  addDirectory(files, 'data', node.directory);
  addDirectory(files, 'backup', sandbox.path('backup'));

  // This copy has encrypted checkpoints and LevelDB records, and its last writes are only in the encrypted journal.
  files.set('master.key', Buffer.from(randomBytes(32).toString('hex')));
  writeFileSync(sandbox.path('master.key'), files.get('master.key') ?? '');
  node.start([], ['--encryption-key-file', 'master.key']);
  await until(() => node.log().includes('all files are encrypted'), 'the node has encrypted its files');
  client = await RespClient.connect(node.resp);
  for (const line of writes('encrypted:')) await call(client, split(line));
  const encrypted = await recordReplies(client, ['log:', 'encrypted:'].flatMap(reads));
  await node.kill();
  files.set('encrypted.json', Buffer.from(JSON.stringify(encrypted)));
  addDirectory(files, 'encrypted', node.directory);
  return files;
}
