/** `quorate import`, `follow` and `promote`: their flags, files and output. */
import { closeSync, openSync, writeSync } from 'node:fs';
import path from 'node:path';
import { Option, type Command } from 'commander';

import { isAddress } from '../../foundation/base/addresses/index.js';
import { QuorateError } from '../../foundation/base/errors/index.js';
import type { CacheClient, ClientTlsOptions } from '../../client/index.js';
import { TIMEOUTS_MS, usageError } from '../../operations/cluster.js';
import { followCluster, followRedis, type FollowResult } from '../../operations/follow.js';
import { promote } from '../../operations/promote.js';
import {
  ASSUMED_RATE,
  DATABASES,
  estimateImport,
  importKeys,
  type CopyOptions,
  type CopySummary,
  type ImportEstimate,
  type Method,
  type RedisServer,
} from '../../operations/import.js';
import { bytesText, count, durationText, keysText } from '../../operations/text.js';
import type { LoginOptions } from '../../foundation/ports/index.js';
import { alignColumns, indent } from '../output/tables.js';
import { countBetween, repeated, tlsFilesOf, type LoginFlags } from '../runtime/arguments.js';
import type { TlsFiles } from '../runtime/cli-deps.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { addressesOf, contextNamed, readContexts } from '../runtime/contexts.js';
import { EXIT } from '../runtime/exit-codes.js';
import { progressPrinter } from '../runtime/progress.js';
import { readPasswordFile, readPemFile, readTokenFile } from '../runtime/user-files.js';
import { fileOf } from './import-file.js';

export const CALL_TIMEOUT = {
  timeoutMs: TIMEOUTS_MS.copy,
  timeoutHelp: 'how long to wait for each response',
};

interface ImportFlags extends SourceOptions, CopyOptions {
  readonly follow?: true;
  readonly dryRun?: true;
  readonly method: Method;
  readonly skippedFile?: string;
}

const IMPORT_HELP = `
Copies strings, lists, hashes, sets, sorted sets and streams with their TTLs. Keys of other types are skipped and reported.
The cluster must be empty, and it is read-only until the import finishes. If an import is interrupted, run it again.
With --follow, the cluster stays read-only and receives all changes until you run \`quorate promote\`.
Exits with 1, and prints the reason, if any key was skipped or the copy may be incomplete.
See docs/guides/migration.md.`;

export function defineImport(command: Command, { cluster }: CommandSetup): void {
  const examples = [
    'quorate import redis://10.0.0.5:6379 --dry-run',
    'quorate import rediss://cache.example.com:6380 --source-password-file redis.secret --follow',
    'quorate import dump.rdb',
    'gunzip < sessions.jsonl.gz | quorate import - --merge',
  ];
  const methodHelp =
    'psync: connect as a replica; scan: use SCAN and keyspace notifications; auto: psync if the source allows it';
  withSourceOptions(cluster.define(command, runImport, { examples, asks: true, ...CALL_TIMEOUT }))
    .argument(
      '<SOURCE>',
      'redis://[USER@]HOST[:PORT][/DATABASE], rediss://… for TLS, a file, or - for standard input',
    )
    .option('--follow', 'keep copying changes from the source server')
    .option(
      '--dry-run',
      'only read the source, and report the size, the time needed and any skipped keys; no cluster is needed',
    )
    .addOption(
      new Option('--merge', "add to the cluster's existing keys; the cluster stays writable").conflicts(
        'replace',
      ),
    )
    .option('--replace', 'delete keys in the cluster that are not in the source')
    .option(
      '--database <N>',
      'import only this database from the source (default: all)',
      countBetween(0, 2 ** 31),
    )
    .option('--prefix <PREFIX>', 'import only the keys with this prefix; can be repeated', repeated)
    .option('--to-database <N>', 'import into this database', countBetween(0, DATABASES.length - 1))
    .addOption(new Option('--method <METHOD>', methodHelp).choices(['auto', 'psync', 'scan']).default('auto'))
    .option('--skipped-file <FILE>', 'write the names of all skipped keys to this file as JSON Lines')
    .addHelpText('after', IMPORT_HELP);
}

async function runImport(run: CommandRun, given: string, flags: ImportFlags): Promise<number> {
  const url = isRedisUrl(given) ? readRedisUrl(given, flags) : null;
  if (flags.follow === true && url === null)
    throw usageError('--follow works only with a server, not with a file');
  const source =
    url === null
      ? fileOf(run, given)
      : { ...url, method: flags.method, names: await run.deps.createResolver() };
  const skippedFile = openSkippedFile(flags.skippedFile);
  const onSkipped = (line: string): void => writeSkipped(skippedFile, line);
  const options = { ...flags, source, database: flags.database ?? url?.database, onSkipped };
  const onProgress = progressPrinter(run.deps);
  const syncSkipped = async (): Promise<void> => {
    if (flags.skippedFile !== undefined) (await run.deps.loadPlatform()).syncFile(flags.skippedFile);
  };
  try {
    if (flags.dryRun === true)
      return printEstimate(run, await estimateImport(run, options, onProgress).finally(syncSkipped));
    if (flags.follow === true && 'address' in source)
      return printFollowed(
        run,
        await followRedis(
          run,
          { ...options, source, stateFileOf: await stateFileOf(run, flags) },
          onProgress,
        ).finally(syncSkipped),
      );
    const result = await importKeys(run, options, onProgress).finally(syncSkipped);
    const line = `imported ${keysText(result)} from ${result.source} in ${durationText(result.durationMs)}`;
    return printCopy(run, result, [isComplete(result) ? line : `${line}, but the copy is incomplete`]);
  } finally {
    if (skippedFile !== null) closeSync(skippedFile);
  }
}

function printEstimate(run: CommandRun, estimate: ImportEstimate): number {
  const { source, memoryBytes, estimatedMs, readMs } = estimate;
  const assumed = `${ASSUMED_RATE.keys} keys or ${bytesText(ASSUMED_RATE.bytes)} per second`;
  return printCopy(run, estimate, [
    `${source} has ${keysText(estimate)} to import; nothing was written`,
    `memory: ${bytesText(memoryBytes)} for each replica of the data`,
    `time: about ${durationText(estimatedMs)}; reading took ${durationText(readMs)}, and the estimate assumes that the cluster writes ${assumed}`,
    ...(estimate.promotion === undefined ? [] : [pauseText(estimate.promotion)]),
  ]);
}

function pauseText({
  follows,
  compares,
  pauseMs,
  comparedPauseMs,
}: NonNullable<ImportEstimate['promotion']>): string {
  const [pause, compared] = [pauseMs, comparedPauseMs].map(durationText);
  const texts = {
    psync: `about ${pause}, because the source allows PSYNC`,
    notifications: `about ${pause}, as long as keyspace notifications account for all writes; otherwise up to about ${compared}, to compare values`,
    unknown: `up to about ${compared}, to compare values; a few seconds if all keyspace notifications are enabled, which could not be checked`,
    comparison: `up to about ${compared}, to compare ${compares}, because keyspace notifications don't account for all writes; check that notify-keyspace-events is EA`,
  };
  return `write pause for --follow and \`quorate promote\`: ${texts[follows]}`;
}

/** Prints the lines, followed by what was skipped. Returns the exit code. */
function printCopy(run: CommandRun, summary: CopySummary, lines: readonly string[]): number {
  const { expired, skipped, warnings } = summary;
  const rows = skipped.map(({ reason, keys, examples }) => [
    count(keys, 'key'),
    reason,
    `${examples.join(', ')}${keys > examples.length ? ', …' : ''}`,
  ]);
  run.print(summary, [
    ...lines,
    ...(expired === 0 ? [] : [`${count(expired, 'key')} had already expired`]),
    ...(rows.length === 0 ? [] : ['! skipped:', ...indent(alignColumns(rows))]),
    ...warnings.map((doubt) => `! ${doubt}`),
  ]);
  return isComplete(summary) ? EXIT.done : EXIT.failed;
}

function isComplete({ skipped, warnings }: CopySummary): boolean {
  return skipped.length + warnings.length === 0;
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
    throw usageError(
      `${file} cannot be written: ${String(error)}`,
      'choose a different file with --skipped-file',
    );
  }
}

interface FollowFlags extends SourceOptions {
  readonly replace?: true;
}

const FOLLOW_HELP = `
The cluster selected by --context or --endpoint becomes the copy. It serves reads but rejects writes until you run
\`quorate promote\`. This command runs until then. You can kill it at any time; it resumes when restarted.
\`quorate status\` shows the lag. Keys in all databases are copied with their TTLs. Users, rules and settings are not copied.
See docs/guides/standby.md.`;

/** `quorate follow`: keeps the cluster in sync as a read-only copy of another Quorate cluster, until it is promoted. */
export function defineFollow(command: Command, { cluster }: CommandSetup): void {
  const examples = [
    'quorate follow 10.0.1.1:7600,10.0.1.2:7600 --endpoint 10.8.1.1:7600',
    'quorate follow production --context standby   # both clusters by context name',
  ];
  withSourceOptions(cluster.define(command, runFollow, { examples, asks: true, ...CALL_TIMEOUT }))
    .argument('<CLUSTER>', 'the source cluster: a context name, or gRPC addresses of its nodes')
    .option('--source-token-file <FILE>', 'log in to the source with the token in this file')
    .option('--replace', 'delete keys in this cluster that are not in the source')
    .addHelpText('after', FOLLOW_HELP);
}

async function runFollow(run: CommandRun, name: string, flags: FollowFlags): Promise<number> {
  const options = {
    ...flags,
    stateFileOf: await stateFileOf(run, flags),
    connectToSource: () => connectToSource(run, name, flags),
  };
  return printFollowed(run, await followCluster(run, options, progressPrinter(run.deps)));
}

async function stateFileOf(
  { deps }: CommandRun,
  { stateFile }: SourceOptions,
): Promise<(clusterId: string) => string | null> {
  const contextsFile = await deps.findContextsFile();
  return (clusterId) =>
    stateFile ?? (contextsFile && path.join(path.dirname(contextsFile), 'followers', `${clusterId}.json`));
}

function printFollowed(run: CommandRun, { summary, staysReadOnly }: FollowResult): number {
  const { source, promoted, copiedUpTo } = summary;
  const copied = isComplete(summary)
    ? `this cluster has all writes from ${source}`
    : `the copy of ${source} is incomplete; it includes changes made`;
  const copy = copiedUpTo === null ? 'the copy is not complete' : `${copied} up to ${copiedUpTo}`;
  const code = printCopy(run, summary, [
    `${promoted ? 'the cluster was promoted' : 'stopped'}; ${copy}`,
    ...(staysReadOnly
      ? ['the cluster stays read-only: run the command again to resume, or run `quorate promote`']
      : []),
  ]);
  return copiedUpTo === null ? EXIT.failed : code;
}

async function connectToSource(run: CommandRun, name: string, flags: FollowFlags): Promise<CacheClient> {
  const contextsFile = await run.deps.findContextsFile();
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
    throw new QuorateError(error.code, `source cluster: ${error.message}`, {
      next: "nothing was changed; check the source's addresses and the --source-* options",
    });
  }
}

const PROMOTE_HELP = `
Stop writing to the source first. Exit code 0 means that the source took no write during the final check, and that
this cluster has all earlier ones. If the source takes a write, nothing is changed.
If keys were skipped or the copy may be incomplete, the command reports that, asks for confirmation and exits with 1.
A \`quorate follow\` that is still running can no longer write, and exits. The source is not changed.`;

/** `quorate promote`: waits until a following cluster has caught up, then makes it writable. */
export function definePromote(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, runPromote, {
      examples: ['quorate promote --context standby', 'quorate promote --force   # if the source is lost'],
      asks: true,
      timeoutMs: TIMEOUTS_MS.promotion,
      timeoutHelp: 'how long to wait for the copy to catch up with the source',
    })
    .option('--force', "don't wait for the copy to catch up; writes not yet copied will be missing")
    .addHelpText('after', PROMOTE_HELP);
}

async function runPromote(run: CommandRun, flags: { readonly force?: boolean }): Promise<number> {
  const { summary, clusterId, copy } = await promote(run, flags, progressPrinter(run.deps, run.options.json));
  const line = `cluster ${clusterId} now accepts writes${copy === null ? '' : `; ${copy}`}`;
  run.print(summary, [summary.promoted ? line : 'the cluster is already writable']);
  return summary.problems === null ? EXIT.done : EXIT.failed;
}

/** How `assess`, `import` and `follow` connect to their source. The target's credentials are never sent to the source. */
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

export function withSourceLogin(command: Command): Command {
  return command
    .option('--source-user <NAME>', 'log in to the source as this user')
    .option(
      '--source-password-file <FILE>',
      'file with the password for the source; or set QUORATE_SOURCE_PASSWORD',
    )
    .option('--source-tls', 'connect to the source with TLS, trusting the system CAs')
    .option('--source-tls-ca <FILE>', 'connect to the source with TLS, trusting the CA in this file')
    .option('--source-tls-cert <FILE>', 'client certificate to present to the source')
    .option('--source-tls-key <FILE>', 'private key for --source-tls-cert');
}

function withSourceOptions(command: Command): Command {
  return withSourceLogin(command).addOption(
    new Option(
      '--state-file <FILE>',
      'where to save the position for resuming (default: next to the contexts file)',
    ).env('QUORATE_STATE_FILE'),
  );
}

/**
 * The credentials for the source. Options take precedence, then the environment, then `known`, which comes from the
 * source's context or URL.
 */
function sourceLoginOf(options: SourceOptions, known: LoginFlags = {}): LoginOptions {
  const user = options.sourceUser ?? known.user;
  const fromFiles = (passwordFile?: string, tokenFile?: string): LoginOptions | null => {
    if (passwordFile !== undefined)
      return { user, password: readPasswordFile(passwordFile, 'QUORATE_SOURCE_PASSWORD') };
    return tokenFile === undefined ? null : { token: readTokenFile(tokenFile) };
  };
  const password = process.env['QUORATE_SOURCE_PASSWORD'];
  return (
    fromFiles(options.sourcePasswordFile, options.sourceTokenFile) ??
    (password ? { user, password } : fromFiles(known.passwordFile, known.tokenFile)) ?? { user }
  );
}

/** The TLS files for the source, or null if the options don't ask for TLS. */
function sourceTlsOf({
  sourceTls,
  sourceTlsCa,
  sourceTlsCert,
  sourceTlsKey,
}: SourceOptions): TlsFiles | null {
  const files = { tlsCa: sourceTlsCa, tlsCert: sourceTlsCert, tlsKey: sourceTlsKey };
  return tlsFilesOf({ ...(files as object), tls: sourceTls === true });
}

const FORM = 'use the form redis://[USER@]HOST[:PORT][/DATABASE]';

interface RedisUrl extends Omit<RedisServer, 'method' | 'names'> {
  readonly database: number | undefined;
}

function isRedisUrl(text: string): boolean {
  return /^(redis|valkey)s?:\/\//i.test(text);
}

/** Throws INVALID_ARGUMENT. The error doesn't quote the URL, which may contain a password. */
export function readRedisUrl(text: string, options: SourceOptions): RedisUrl {
  const url = isRedisUrl(text) && URL.canParse(text) ? new URL(text) : null;
  if (
    url === null ||
    url.hostname === '' ||
    url.search + url.hash !== '' ||
    !/^\/?\d{0,9}$/.test(url.pathname)
  )
    throw usageError('the source URL is not valid', FORM);
  if (url.password !== '') {
    throw usageError(
      'the URL contains a password, which other users could see in the process list',
      'pass it with --source-password-file FILE, or in QUORATE_SOURCE_PASSWORD',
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
    throw usageError('the user name in the source URL is not valid', 'write % as %25');
  }
}

function contentOf(file: string | undefined): string | undefined {
  return file === undefined ? undefined : readPemFile(file);
}
