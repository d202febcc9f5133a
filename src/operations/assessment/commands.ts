/** Checks the commands and scripts that a Redis server has run, using its statistics, its slow log and its libraries. */
import { createHash } from 'node:crypto';

import { compileScript, functionsOfLibrary } from '../../shard/lua/index.js';
import { FUNCTION_TABLE_BYTES_MAX } from '../../cluster/meta/index.js';
import { lineOf } from '../bytes-text.js';
import { listOf, textOf, type RedisConnection, type Reply } from '../copies/redis/redis-connection.js';
import type { SourceLibraries } from '../copies/libraries.js';
import type { Concerns } from './concerns.js';

/** Redis servers send these to each other, so they say nothing about the application. */
const REPLICATION = /^(psync|sync|replconf|restore-asking)$/;
/** Operators and monitoring agents send these. Client libraries ignore errors from the optional parts of CLIENT. */
const ADMINISTRATION =
  /^(acl|client|cluster|commandlog|config|debug|failover|hotkeys|latency|memory|migrate|module|pfdebug|pfselftest|replicaof|shutdown|slaveof|trimslots)(\||$)/;
const SCRIPT_CALL = /^(eval|evalsha|fcall)(_ro)?$/;
/** The default work budget is about a second, and Quorate's interpreter is slower than Redis'. */
const SLOW_SCRIPT_MS = 100;
const SLOW_LOG_ENTRIES = '128';

/** Returns the names of the commands that the server has run. */
export async function assessCommands(connection: RedisConnection, concerns: Concerns): Promise<string[]> {
  const { address } = connection;
  const names: string[] = [];
  for (const [field, figures] of await connection.info('commandstats')) {
    const name = field.replace(/^cmdstat_/, '').toLowerCase();
    const calls = Number(/^calls=(\d+)/.exec(figures)?.[1] ?? 0);
    if (calls === 0) continue;
    names.push(name);
    checkName(name, calls, concerns);
  }
  if (names.length === 0) concerns.add('unchecked', 'commands, because INFO commandstats is hidden', address);

  if (names.some((name) => SCRIPT_CALL.test(name))) {
    const log = await connection.callIfAllowed('SLOWLOG', 'GET', SLOW_LOG_ENTRIES);
    if (log === undefined)
      concerns.add('warning', "slow scripts can't be found, because SLOWLOG is rejected", address);
    for (const entry of listOf(log)) checkSlowCall(listOf(entry), concerns);
  }
  return names;
}

export function checkLibraries(libraries: SourceLibraries, concerns: Concerns): void {
  if (typeof libraries === 'string') return concerns.add('unchecked', 'function libraries', libraries);
  const bytes = libraries.reduce((sum, { length }) => sum + length, 0);
  if (bytes > FUNCTION_TABLE_BYTES_MAX)
    concerns.add('blocker', 'function libraries that are too large in total', `${bytes} bytes`, {
      limit: 'function_bytes',
      count: libraries.length,
    });
  for (const code of libraries) {
    const loaded = functionsOfLibrary(code);
    if (typeof loaded !== 'string') continue;
    const [, name = '?'] = /^#!.*?name=(\w+)/i.exec(Buffer.from(code).toString('latin1')) ?? [];
    concerns.add('blocker', "function libraries that Quorate can't load", name, {
      limit: concerns.limitOf(loaded) ?? '',
    });
  }
}

export function checkName(name: string, count: number, concerns: Concerns): void {
  if (concerns.support.isServed(name) || REPLICATION.test(name)) return;
  const shown = lineOf(name.replace('|', ' ').toUpperCase());
  if (ADMINISTRATION.test(name))
    concerns.add('warning', 'calls of unsupported administrative commands', shown, { count });
  else concerns.add('blocker', 'calls of unsupported commands', shown, { count });
}

function checkSlowCall([, , micros, words]: readonly Reply[], concerns: Concerns): void {
  const [command = '', first = ''] = listOf(words).map(textOf);
  const kind = SCRIPT_CALL.exec(command.toLowerCase())?.[1];
  if (kind === undefined || Number(micros) < 1000 * SLOW_SCRIPT_MS) return;
  // The first argument of EVAL is source code, which may contain values.
  const name = kind === 'eval' ? 'EVAL' : `${kind.toUpperCase()} ${lineOf(first)}`;
  concerns.add(
    'warning',
    `scripts that ran for more than ${SLOW_SCRIPT_MS} ms, and may exceed the work budget`,
    name,
    { limit: 'work_steps' },
  );
}

export function scriptNameOf(source: Uint8Array): string {
  return `script ${createHash('sha1').update(source).digest('hex')}`;
}

/** The compiler's message isn't reported, because it quotes the source. */
export function checkScript(source: Uint8Array, name: string, concerns: Concerns): void {
  const compiled = compileScript(source, '');
  if (typeof compiled === 'string')
    concerns.add('blocker', "scripts that Quorate can't compile", name, {
      limit: concerns.limitOf(compiled) ?? '',
    });
}
