/** `quorate import`, `export`, `follow` and `promote`: their flags, files and output. */
import { Option, type Command } from 'commander';
import {
  closeSync,
  createReadStream,
  existsSync,
  openSync,
  readFileSync,
  statSync,
  writeSync,
} from 'node:fs';
import { open, rename, rm } from 'node:fs/promises';
import path from 'node:path';
import type { ConnectionOptions } from 'node:tls';
import { isAddress } from '../../base/addresses/index.js';
import { isError, QuorateError } from '../../base/errors/index.js';
import { BulkClient, type CacheClient, type ClientTlsOptions } from '../../client/index.js';
import { CALL_TIMEOUT, withBulk } from '../../operations/copies/claim.js';
import { ClusterSource, pagesOf } from '../../operations/copies/cluster-source.js';
import { entriesOf, reportTo, type Report } from '../../operations/copies/file-entries.js';
import { ExportWriter } from '../../operations/copies/json-lines.js';
import { ProgressLine } from '../../operations/copies/progress-line.js';
import {
  copiedUpToOf,
  copyNoteOf,
  drawWriter,
  makeWritable,
  readOnlyOf,
  setCopiedUpTo,
  setCopyNote,
} from '../../operations/copies/read-only.js';
import { RedisSource, type Method } from '../../operations/copies/redis/redis-source.js';
import { Tally } from '../../operations/copies/tally.js';
import { DATABASES } from '../../operations/copies/target.js';
import { CHECK, copyOnce, followSource } from '../../operations/follow.js';
import {
  checkEntries,
  claimOptionsOf,
  copyEntries,
  dryRun,
  importOnce,
  type Input,
  type TargetFlags,
} from '../../operations/import.js';
import type { LoginOptions } from '../../ports/index.js';
import { countBetween, tlsFilesOf, type LoginFlags } from '../runtime/arguments.js';
import type { TlsFiles } from '../runtime/cli-deps.js';
import { usageError, withCache, writeOut, type ClusterRun, type CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { addressesOf, contextNamed, readContexts } from '../runtime/contexts.js';
import { EXIT } from '../runtime/exit-codes.js';
import { showProgress } from '../runtime/progress.js';
import { readSecret } from '../runtime/secrets.js';

interface ImportFlags extends SourceOptions, TargetFlags {
  readonly follow?: true;
  readonly dryRun?: true;
  readonly database?: number;
  readonly method: Method;
  readonly skippedFile?: string;
}

const IMPORT_HELP = `
String keys are copied with their expiries. Keys of other types are counted and named.
The cluster must be empty, and is read-only until the import is complete; an import that was interrupted is simply repeated.
With --follow it stays read-only, and gets all changes until \`quorate promote\`. docs/migration.md has the whole recipe.
The exit code is 1 if any key was skipped, or if the source may be only a part of the data. The output says why.`;

export function defineImport(command: Command, { cluster }: CommandSetup): void {
  const examples = [
    'quorate import redis://10.0.0.5:6379 --dry-run',
    'quorate import rediss://cache.example.com:6380 --source-password-file redis.secret --follow',
    'quorate import dump.rdb',
    'gunzip < sessions.jsonl.gz | quorate import - --merge',
  ];
  const methodHelp =
    'psync: as a replica; scan: by SCAN and keyspace notifications; auto: psync where it is allowed';
  withSourceOptions(cluster.define(command, importKeys, { examples, asks: true, ...CALL_TIMEOUT }))
    .argument(
      '<SOURCE>',
      'redis://[USER@]HOST[:PORT][/DATABASE], rediss://… for TLS, a file, or - for standard input',
    )
    .option('--follow', 'go on copying the changes of the server')
    .option(
      '--dry-run',
      'only read the source, and tell size, time and what would be skipped; needs no cluster',
    )
    .addOption(
      new Option('--merge', 'add to the keys of the cluster, which stays writable').conflicts('replace'),
    )
    .option('--replace', 'delete the keys that the cluster has, and the source has not')
    .option('--database <N>', 'only this database of the source (default: all)', countBetween(0, 2 ** 31))
    .option('--to-database <N>', 'put its keys into this database', countBetween(0, DATABASES.length - 1))
    .addOption(new Option('--method <METHOD>', methodHelp).choices(['auto', 'psync', 'scan']).default('auto'))
    .option('--skipped-file <FILE>', 'write the names of all skipped keys there, as lines of JSON')
    .addHelpText('after', IMPORT_HELP);
}

async function importKeys(run: CommandRun, given: string, flags: ImportFlags): Promise<number> {
  const line = new ProgressLine(run);
  const url = isRedisUrl(given) ? readRedisUrl(given, flags) : null;
  const options = claimOptionsOf(flags, flags.database ?? url?.database);
  const follows = flags.follow === true && flags.dryRun !== true;
  if (flags.follow === true && url === null) throw usageError('--follow needs a server, and no file');
  // A dry run spares the server the snapshot.
  const method = flags.dryRun === true ? 'scan' : flags.method;
  const deps = { sleep: run.deps.tty.sleep, note: line.note };
  const source = url && new RedisSource({ ...url, method, follows, timeoutMs: run.timeoutMs }, deps);
  const skippedFile = openSkippedFile(flags.skippedFile);
  const tally = new Tally((text) => writeSkipped(skippedFile, text), follows ? line.note : undefined);
  try {
    if (source !== null && follows) {
      await source.verify();
      return await withBulk(run, (bulk) =>
        followSource(run, { bulk, source, tally, line }, { ...options, stateFile: flags.stateFile }),
      );
    } else {
      const input = source === null ? fileInput(run, given, line) : serverInput(run, source);
      await (flags.dryRun === true ? dryRun : importOnce)(run, input, options, tally, line);
    }
  } finally {
    if (skippedFile !== null) closeSync(skippedFile);
  }
  return tally.isComplete ? EXIT.done : EXIT.failed;
}

function serverInput(run: CommandRun, source: RedisSource): Input {
  return {
    name: source.name,
    verify: () => source.verify(),
    copyTo: (target, signal) => copyOnce(run, source, target, signal),
  };
}

/** A regular file is read twice, so that nothing of a damaged one is written. */
function fileInput(run: CommandRun, file: string, line: ProgressLine): Input {
  const piped = file === '-' ? run.deps.input() : null;
  if (file === '-' && piped === null)
    throw usageError('standard input is a terminal', 'pipe a file into the command');
  const name =
    piped === null
      ? path
          .basename(file)
          .replace(/\p{Cc}/gu, '?')
          .slice(0, 120)
      : 'standard input';
  const read = (report: Report): ReturnType<typeof entriesOf> =>
    entriesOf(name, piped ?? createReadStream(file, { highWaterMark: 256 * 1024 }), report);
  return {
    name,
    verify: async () => {
      if (piped !== null || isStream(file)) return;
      await checkEntries(read(() => undefined));
    },
    copyTo: (target, signal) => copyEntries(read(reportTo(line.note, target.tally)), target, signal),
  };
}

/** Whether the file can be read only once, like a named pipe or /dev/stdin. */
function isStream(file: string): boolean {
  try {
    const stats = statSync(file);
    return !stats.isFile() && !stats.isDirectory();
  } catch {
    return false; // reading the file reports the error
  }
}

function writeSkipped(file: number | null, text: string): void {
  try {
    if (file !== null) writeSync(file, text);
  } catch (error) {
    throw usageError(`the list of skipped keys cannot be written: ${String(error)}`, 'check --skipped-file');
  }
}

function openSkippedFile(file: string | undefined): number | null {
  try {
    return file === undefined ? null : openSync(file, 'w', 0o600);
  } catch (error) {
    throw usageError(`${file} cannot be written: ${String(error)}`, 'name another file with --skipped-file');
  }
}

interface ExportFlags {
  readonly prefix?: string;
  readonly database?: number;
}

const EXPORT_HELP = `
Each line has database, key, value and expiresAtMs; bytes that are no UTF-8 stand in keyBase64 and valueBase64.
A first and a last line let \`quorate import\` notice a file that is cut off or damaged.
Keys are read one page after the other while clients go on writing, so the export is not of one moment.`;

/** `quorate export`: writes keys with their values and expiries as lines of JSON, which `quorate import` reads back. */
export function defineExport(command: Command, { cluster }: CommandSetup): void {
  const examples = [
    'quorate export keys.jsonl',
    'quorate export --prefix session: | gzip > sessions.jsonl.gz',
    "quorate export | jq -r 'select(.key) | .key'",
  ];
  cluster
    .define(command, exportKeys, { examples, asks: true, ...CALL_TIMEOUT })
    .argument('[FILE]', 'the file to write (default: standard output)')
    .option('--prefix <PREFIX>', 'only keys that begin with this')
    .option('--database <N>', 'only this database (default: all)', countBetween(0, DATABASES.length - 1))
    .addHelpText('after', EXPORT_HELP);
}

async function exportKeys(run: CommandRun, file: string | undefined, flags: ExportFlags): Promise<void> {
  const isToFile = file !== undefined && file !== '-';
  if (isToFile && existsSync(file)) {
    if (!statSync(file).isFile())
      throw usageError(`${file} is no regular file`, 'name a file, or redirect standard output');
    await run.confirm(`${file} will be replaced`);
  }
  const tally = new Tally();
  await withCache(run, async (cache) => {
    await refuseIfUnfinished(run);
    const chunks = exportChunks(new BulkClient(cache), flags, tally);
    // Progress would be drawn between the lines.
    const text = (): string => (isToFile || run.deps.tty.width === 0 ? `exported ${tally.sizeText()}` : '');
    let writing = Promise.resolve();
    const write = (signal: AbortSignal): Promise<void> =>
      (writing = isToFile ? toFile(chunks, file, signal) : toOutput(run, chunks));
    if (await new ProgressLine(run).during(text, write)) return;
    if (isToFile) await writing.catch(() => undefined);
    throw new QuorateError('REFUSED', 'interrupted: the export is not complete', {
      next: 'repeat the command',
    });
  });
  if (isToFile)
    run.print({ file, keys: tally.keys, bytes: tally.bytes }, [`exported ${tally.sizeText()} to ${file}`]);
}

/** A cluster that is still being filled has only some of its keys. Users who may not read settings can't be warned. */
export async function refuseIfUnfinished(run: ClusterRun): Promise<void> {
  const setting = await readOnlyOf(run).catch((error: unknown) => {
    if (QuorateError.is(error) && error.code === 'PERMISSION_DENIED') return null;
    throw error;
  });
  if (setting === null || setting.writer === 0 || (await copiedUpToOf(run)) !== 0) return;
  throw new QuorateError('REFUSED', `the cluster has only some of its keys: ${setting.reason}`, {
    next: 'let the copy finish, or accept it as it is with `quorate promote --force`',
  });
}

/** Each chunk has the keys of one answer. The first line waits for the first answer, so a user without the right gets nothing. */
export async function* exportChunks(
  bulk: BulkClient,
  { prefix = '', database }: ExportFlags,
  tally: Tally,
): AsyncGenerator<Buffer> {
  const writer = new ExportWriter();
  const head = [writer.head(bulk.clusterId, bulk.wallMs)];
  for (const shard of bulk.shards) {
    for await (const page of pagesOf(
      bulk,
      shard,
      database === undefined ? DATABASES : [database],
      Buffer.from(prefix),
    )) {
      for await (const states of bulk.readInShard(page.database, page.keys)) {
        for (const state of states) tally.add(state);
        yield* head.splice(0);
        yield writer.lines(states);
      }
    }
  }
  yield* head;
  yield writer.end();
}

async function toOutput(run: CommandRun, chunks: AsyncIterable<Buffer>): Promise<void> {
  for await (const chunk of chunks) if (!(await writeOut(run, chunk))) return;
}

/** The file gets its name when it is complete. Only its owner may read it. */
async function toFile(chunks: AsyncIterable<Buffer>, file: string, signal: AbortSignal): Promise<void> {
  const partial = `${file}.partial`;
  try {
    const handle = await open(partial, 'w', 0o600);
    try {
      for await (const chunk of chunks) await handle.writeFile(chunk, { signal });
      await handle.sync();
    } finally {
      await handle.close();
    }
    await rename(partial, file);
  } catch (error) {
    await rm(partial, { force: true }).catch(() => undefined);
    if (!isError(error) || !('syscall' in error)) throw error;
    throw new QuorateError('INTERNAL', `${file} cannot be written: ${error.message}`, {
      next: 'no file was left; check the folder and the free space, and repeat the command',
    });
  }
}

interface FollowFlags extends SourceOptions {
  readonly replace?: true;
}

const FOLLOW_HELP = `
The cluster that --context or --endpoint names becomes the copy. It serves reads, and refuses writes until \`quorate promote\`.
The command runs until then. It may be killed at any time: started again, it goes on. \`quorate status\` shows the lag.
Keys of all databases are copied, with their expiries. Users, rules and settings are not (docs/migration.md).`;

/** `quorate follow`: keeps the cluster a read-only copy of another Quorate cluster, until it is promoted. */
export function defineFollow(command: Command, { cluster }: CommandSetup): void {
  const examples = [
    'quorate follow 10.0.1.1:7600,10.0.1.2:7600 --endpoint 10.8.1.1:7600',
    'quorate follow production --context standby   # both by their names (quorate context)',
  ];
  withSourceOptions(cluster.define(command, follow, { examples, asks: true, ...CALL_TIMEOUT }))
    .argument('<CLUSTER>', 'the source: the name of its context, or gRPC addresses of its nodes')
    .option('--source-token-file <FILE>', 'log in to the source with the token in this file')
    .option('--replace', 'delete the keys that this cluster has, and the source has not')
    .addHelpText('after', FOLLOW_HELP);
}

function follow(run: CommandRun, name: string, flags: FollowFlags): Promise<number> {
  return withBulk(run, async (bulk) => {
    const client = await connectToSource(run, name, flags);
    try {
      const from = new BulkClient(client);
      if (from.clusterId === bulk.clusterId)
        throw usageError('a cluster cannot follow itself', 'name the copy by --context or --endpoint');
      const line = new ProgressLine(run);
      const source = new ClusterSource({ bulk: from, sleep: run.deps.tty.sleep, note: line.note });
      return await followSource(
        run,
        { bulk, source, line, tally: new Tally(undefined, line.note) },
        {
          choice: null,
          mode: flags.replace === true ? 'replace' : 'refuse',
          advice: 'check that it is the copy, and not the source; --replace deletes its keys',
          stateFile: flags.stateFile,
        },
      );
    } finally {
      await client.close();
    }
  });
}

async function connectToSource(run: CommandRun, name: string, flags: FollowFlags): Promise<CacheClient> {
  const { contextsFile } = run.deps;
  const isNamed = contextsFile !== null && !name.split(',').every(isAddress);
  const context = isNamed ? contextNamed(readContexts(contextsFile), name) : null;
  const tls = sourceTlsOf(flags) ?? context?.tls ?? null;
  const options = {
    endpoints: context === null ? name.split(',') : addressesOf(context),
    deadline: run.timeoutMs,
    ...sourceLoginOf(flags, context?.login),
    ...(tls !== null && { tls: tls as ClientTlsOptions }),
  };
  try {
    return await run.deps.connect(options, 'other');
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    throw new QuorateError(error.code, `the source: ${error.message}`, {
      next: 'nothing was changed; check its addresses, and the options that begin with --source',
    });
  }
}

/** How long the follower is waited for, by default. */
export const PROMOTION_MS = 30_000;
const PROMOTION_POLL_MS = 100;

const PROMOTE_HELP = `
Stop the writes to the source first. Then the cluster has all of them when this command ends.
If keys were skipped or the copy is in doubt, it says so, asks for confirmation, and exits with 1.
A follower that still runs can write no more, and ends. The source is not changed.`;

/** `quorate promote`: waits until a following cluster has caught up, and then lets its clients write. */
export function definePromote(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, promote, {
      examples: ['quorate promote --context standby', 'quorate promote --force   # the source is lost'],
      asks: true,
      timeoutMs: PROMOTION_MS,
      timeoutHelp: 'how long to wait for the follower to catch up',
    })
    .option('--force', 'do not wait for the follower; writes that it has not copied are missing')
    .addHelpText('after', PROMOTE_HELP);
}

/** Resolves to the exit code. */
export function promote(run: ClusterRun, { force }: { readonly force?: boolean }): Promise<number> {
  return withBulk(run, async (bulk) => {
    const found = await readOnlyOf(run);
    if (found === null) {
      run.print({ isPromoted: false, copiedUpTo: null, problems: null }, ['the cluster is writable already']);
      return EXIT.done;
    }
    const hasWriter = found.writer !== 0;
    if (hasWriter && force !== true)
      await showProgress(
        run,
        untilCaughtUp(run),
        run.deps.tty.monoMs(),
        () => 'waiting for the follower to catch up',
      );
    const copy = hasWriter ? await copyStateOf(run) : { upToMs: 0, problems: null };
    if (hasWriter && (force === true || copy.problems !== null))
      await run.confirm(`Promoting now: ${copyText(copy)}`);

    // The follower draws a new token after each failure.
    const present = await readOnlyOf(run);
    await makeWritable(run, bulk, present?.reason === found.reason ? present : found);
    await setCopiedUpTo(run, 0);
    await tellAllNodes(run);
    const copiedUpTo = copy.upToMs === 0 ? null : new Date(copy.upToMs).toISOString();
    run.print({ isPromoted: true, copiedUpTo, problems: copy.problems }, [
      `cluster ${bulk.clusterId} takes writes now${hasWriter ? `; ${copyText(copy)}` : ''}`,
    ]);
    return copy.problems === null ? EXIT.done : EXIT.failed;
  });
}

interface CopyState {
  /** 0: the first copy has not finished. */
  readonly upToMs: number;
  readonly problems: string | null;
}

async function copyStateOf(run: ClusterRun): Promise<CopyState> {
  const upToMs = await copiedUpToOf(run);
  return { upToMs, problems: upToMs === 0 ? 'any key may be missing' : await copyNoteOf(run, 'problems') };
}

async function untilCaughtUp(run: ClusterRun): Promise<void> {
  const { tty } = run.deps;
  const endMs = tty.monoMs() + run.timeoutMs;
  const id = drawWriter();
  await setCopyNote(run, 'check', `${CHECK.requested} ${id}`);
  while ((await copyNoteOf(run, 'check')) !== `${CHECK.done} ${id}`) {
    if (tty.monoMs() > endMs) {
      throw new QuorateError(
        'REFUSED',
        `the follower has not caught up: ${copyText(await copyStateOf(run))}`,
        {
          next: 'nothing was changed; check that it runs and reaches its source, or wait longer with --timeout (with --method scan it copies all keys again); `quorate promote --force` does without it',
        },
      );
    }
    await tty.sleep(PROMOTION_POLL_MS);
  }
}

/** A node that reads a setting gets the newest map with it. One that can't be reached learns of it from the others. */
async function tellAllNodes(run: ClusterRun): Promise<void> {
  const { nodes } = await run.call('cluster', { forwarded: false });
  const request = { action: 'get', name: 'readOnly', value: '' } as const;
  const alive = nodes.filter(({ isAlive }) => isAlive);
  await Promise.allSettled(
    alive.map(({ addresses }) => run.at(addresses.grpc).call('config', request, 2000)),
  );
}

function copyText({ upToMs, problems }: CopyState): string {
  const upTo = new Date(upToMs).toISOString();
  if (problems === null) return `it has all writes of its source up to ${upTo}`;
  return `the copy is not complete: ${problems}${upToMs === 0 ? '' : `; other changes are copied up to ${upTo}`}`;
}

export interface SourceOptions {
  readonly sourceUser?: string;
  readonly sourcePasswordFile?: string;
  readonly sourceTokenFile?: string;
  readonly sourceTls?: true;
  readonly sourceTlsCa?: string;
  readonly sourceTlsCert?: string;
  readonly sourceTlsKey?: string;
  readonly stateFile?: string;
}

function withSourceOptions(command: Command): Command {
  return command
    .option('--source-user <NAME>', 'log in to the source as this user')
    .option(
      '--source-password-file <FILE>',
      'file with the password for the source; or set QUORATE_SOURCE_PASSWORD',
    )
    .option('--source-tls', 'encrypt the way to the source, and trust the CAs of this machine')
    .option('--source-tls-ca <FILE>', 'encrypt, and trust the CA in this file')
    .option('--source-tls-cert <FILE>', 'certificate to show to the source')
    .option('--source-tls-key <FILE>', 'its key')
    .addOption(
      new Option(
        '--state-file <FILE>',
        'where to keep the position (default: beside the file of contexts)',
      ).env('QUORATE_STATE_FILE'),
    );
}

/** Options count first, then the environment, then what is `known` of the source. */
function sourceLoginOf(options: SourceOptions, known: LoginFlags = {}): LoginOptions {
  const user = options.sourceUser ?? known.user;
  const fromFiles = (passwordFile?: string, tokenFile?: string): LoginOptions | null => {
    if (passwordFile !== undefined) return { user, password: readSecret(passwordFile) };
    return tokenFile === undefined ? null : { token: readSecret(tokenFile) };
  };
  const password = process.env['QUORATE_SOURCE_PASSWORD'];
  return (
    fromFiles(options.sourcePasswordFile, options.sourceTokenFile) ??
    (password ? { user, password } : fromFiles(known.passwordFile, known.tokenFile)) ?? { user }
  );
}

/** Null: the options don't ask for TLS. */
function sourceTlsOf({
  sourceTls,
  sourceTlsCa,
  sourceTlsCert,
  sourceTlsKey,
}: SourceOptions): TlsFiles | null {
  const files = { tlsCa: sourceTlsCa, tlsCert: sourceTlsCert, tlsKey: sourceTlsKey };
  return tlsFilesOf({ ...(files as object), tls: sourceTls === true });
}

const FORM = 'write it as redis://[USER@]HOST[:PORT][/DATABASE]';

export interface RedisUrl {
  /** HOST:PORT. */
  readonly address: string;
  readonly database: number | undefined;
  readonly login: LoginOptions;
  /** Null: nothing is encrypted. */
  readonly tls: ConnectionOptions | null;
}

function isRedisUrl(text: string): boolean {
  return /^(redis|valkey)s?:\/\//i.test(text);
}

/** Throws INVALID_ARGUMENT, without the text: it may have a password. */
function readRedisUrl(text: string, options: SourceOptions): RedisUrl {
  const url = URL.canParse(text) ? new URL(text) : null;
  if (url === null || url.hostname === '' || url.search !== '' || !/^\/?\d{0,9}$/.test(url.pathname))
    throw usageError('the address of the source is not valid', FORM);
  if (url.password !== '') {
    throw usageError(
      'the address has a password, and others can read command lines',
      'give it by --source-password-file FILE, or in QUORATE_SOURCE_PASSWORD',
    );
  }
  const files = sourceTlsOf(options) ?? (/^(redis|valkey)s:/.test(url.protocol) ? {} : null);
  return {
    address: `${url.hostname}:${url.port || 6379}`,
    database: url.pathname.length > 1 ? Number(url.pathname.slice(1)) : undefined,
    login: sourceLoginOf(options, { user: userOf(url) }),
    tls: files && { ca: contentOf(files.ca), cert: contentOf(files.cert), key: contentOf(files.key) },
  };
}

function userOf({ username }: URL): string | undefined {
  try {
    return decodeURIComponent(username) || undefined;
  } catch {
    throw usageError('the user in the address of the source is not valid', 'write % as %25');
  }
}

function contentOf(file: string | undefined): Buffer | undefined {
  try {
    return file === undefined ? undefined : readFileSync(file);
  } catch (error) {
    throw usageError(`${file} cannot be read: ${String(error)}`, 'name a file in PEM');
  }
}
