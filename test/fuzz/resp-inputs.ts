/** RESP inputs, based on the recordings in `test/data/resp` and on an ioredis session. */
import { Redis } from 'ioredis';

import type { Prng } from '../../src/foundation/base/index.js';
import type { ServerNode } from '../../chaos/processes/process-cluster.js';
import { withShortTimeout } from '../support/collection-commands.js';
import { loadRecordings, words } from '../unit/server/api/resp/recordings.js';
import { multibulk } from '../unit/server/api/resp/resp-harness.js';
import type { FuzzedCluster } from './cluster.js';
import type { Input, InputSource } from './input.js';
import { CHANGES_USERS, PASSWORD } from './logins.js';
import { bytesOf, mutateBytes, mutateList, mutateText } from './mutations.js';
import { RECORDER_HOST } from './recorder.js';

type Command = readonly string[];

const COMMANDS_MAX = 30;
/** These commands are meant to affect other connections. */
const AFFECTS_OTHERS = /^(flushall|flushdb|swapdb|client (kill|pause)|config set)/i;

/** Commands that the recorded files lack, because their replies differ from run to run. */
const SESSION = [
  'WATCH {t}a {t}b;MULTI;INCR {t}a;SET {t}b 1 PX 50;PUBLISH c 1;EXEC;MULTI;MSET a 1 b 2 c 3;KEYS a*;EXEC',
  'MULTI;SELECT 2;DISCARD;UNWATCH;SCAN 0 MATCH a* COUNT 10 TYPE string;RANDOMKEY;DBSIZE;WAIT 1 0',
  'SET a 2 IFEQ 1;DIGEST a;DELEX a IFNE 1;DELIFEQ a 1;MEMORY USAGE b;MEMORY STATS;INFO everything',
  'CLIENT TRACKING on OPTIN NOLOOP;CLIENT CACHING yes;GET b;CLIENT TRACKING off;CLIENT TRACKING on BCAST PREFIX z',
  'CLIENT LIST;SLOWLOG GET 2;LATENCY HISTOGRAM set;CONFIG GET max*;CLUSTER SLOTS;CLUSTER COUNTKEYSINSLOT 1',
  'ACL SETUSER sample reset on nopass ~a* %R~b &c +@read -get +client|id "(+set ~x)";ACL DRYRUN sample SET x 1',
  'ACL GETUSER sample;ACL LIST;ACL WHOAMI;ACL CAT string;ACL LOG 2;ACL GENPASS 64;ACL DELUSER sample',
  'EVAL "return {unpack({1,2},0,2)}" 0;EVAL "return string.rep(ARGV[1],2)" 1 a ""',
].flatMap((line) => line.split(';').map(words));

export async function playRespSession(node: ServerNode): Promise<void> {
  const redis = new Redis({
    host: RECORDER_HOST,
    port: node.ports.resp,
    username: 'unrestricted',
    password: PASSWORD,
    retryStrategy: () => null,
  });
  await Promise.allSettled(SESSION.map(([name = '', ...rest]) => redis.call(name, rest)));
  await redis.ping();
  redis.disconnect();
}

export async function recordResp(cluster: FuzzedCluster): Promise<InputSource> {
  await playRespSession(cluster.target);
  const { resp, moved } = cluster.target.ports;
  const live = cluster.recorder.take(resp).map((bytes) => commandsIn(bytes.toString('latin1')));
  const files = loadRecordings()
    .map(({ exchanges }) => exchanges.flatMap(({ request }) => commandsIn(request)))
    .filter((session) => session.length > 0);
  const draw = (prng: Prng): Input => {
    const commands = drawCommands(prng, () => prng.pick(prng.chance(0.25) ? live : files));
    if (prng.chance(0.9)) commands.unshift(drawLogin(prng, cluster.token));
    const port = prng.chance(0.2) ? moved : resp;
    const texts = commands.map((command) => multibulk(...command));
    // The node closes the connection when it has answered everything before QUIT.
    if (prng.chance(0.7)) return { port, bytes: bytesOf(`${texts.join('')}QUIT\r\n`), isWhole: true };
    const inline = commands.map((command) => `${command.join(' ')}\r\n`);
    const bytes = bytesOf(mutateList(prng, texts, inline, mutateText).join(''));
    return { port, bytes: mutateBytes(prng, bytes) };
  };
  return { recorded: `${[...live, ...files].flat().length} commands`, draw };
}

function drawLogin(prng: Prng, token: string): Command {
  const login = prng.pick([
    ['AUTH', token],
    ['AUTH', 'unrestricted', PASSWORD],
    ['AUTH', 'restricted', PASSWORD],
    ['HELLO', '3', 'AUTH', 'unrestricted', PASSWORD, 'SETNAME', 'fuzz'],
  ]);
  return prng.chance(0.1) ? mutateList(prng.stream('login'), login, login, mutateText) : login;
}

function drawCommands(prng: Prng, drawSession: () => readonly Command[]): Command[] {
  const session = drawSession();
  const start = prng.below(Math.max(1, session.length - COMMANDS_MAX / 2));
  let commands = session.slice(start, start + COMMANDS_MAX);
  for (let left = prng.between(1, commands.length); left > 0; left--) {
    commands = mutateList(prng, commands, drawSession(), (_, [name = '', ...rest]) => [
      name,
      ...mutateList(prng, rest, prng.pick(session), mutateText),
    ]);
  }
  if (prng.chance(0.1))
    commands = commands.map((command) => [
      'EVAL',
      'return redis.call(unpack(ARGV))',
      '1',
      command[1] ?? '',
      ...command,
    ]);
  if (prng.chance(0.2))
    commands = [['MULTI'], ...commands.slice(0, prng.between(1, 8)), ['EXEC'], ...commands];
  if (prng.chance(0.3))
    commands.unshift(
      words(prng.pick(['HELLO 3', 'HELLO 3', 'MONITOR', 'CLIENT REPLY OFF', 'CLIENT REPLY SKIP'])),
    );
  // A command that waits for an element would look like a hang.
  return commands
    .map((command) => withShortTimeout(command))
    .filter((command) => ![AFFECTS_OTHERS, CHANGES_USERS].some((rule) => rule.test(command.join(' '))));
}

/** Parses the leading commands that are encoded as RESP arrays. */
function commandsIn(text: string): Command[] {
  const commands: string[][] = [];
  const header = /([*$])(\d+)\r\n/y;
  for (let found = header.exec(text); found !== null; found = header.exec(text)) {
    if (found[1] === '*') commands.push([]);
    else {
      const end = header.lastIndex + Number(found[2]);
      commands.at(-1)?.push(text.slice(header.lastIndex, end));
      header.lastIndex = end + 2;
    }
  }
  return commands;
}
