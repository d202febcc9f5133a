/** The differential mode: runs each program in a Redis server and in Quorate, and compares the replies and the data. */
import { withShortestDoubles } from '../../differential/allowed-differences.js';
import { elementsOf, RawClient, type Command } from '../../differential/raw-client.js';
import { startRedis } from '../../differential/servers.js';
import type { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { KvGateway } from '../../unit/server/api/resp/kv-gateway.js';
import { multibulk, RespHarness } from '../../unit/server/api/resp/resp-harness.js';
import { printable, type Mode } from './mode.js';
import { ARGUMENTS, END_MARK, generateProgram, KEYS, prelude } from './programs.js';

/** Runs commands on one connection, and returns their replies. */
export type Server = (commands: readonly Command[]) => string[] | Promise<string[]>;

/** Quorate's RESP front end and one shard's state machine, in this process. */
export function inProcessQuorate(): Server {
  return (commands) => {
    const harness = new RespHarness({}, new KvGateway(1));
    const client = harness.connect();
    return commands.map((command) => harness.ask(client, multibulk(...command)));
  };
}

/** A Redis server that exits when the sandbox is closed. */
export async function redisIn(sandbox: Sandbox): Promise<Server> {
  const client = await RawClient.connect(await startRedis(sandbox));
  return (commands) => client.ask(commands);
}

/** Strips the wording from an error reply that comes from the interpreter. */
function withoutWording(reply: string): string {
  if (reply.startsWith('-ERR Error compiling script')) return '-ERR Error compiling script';
  return reply.includes('OWN') ? reply : reply.replace(/^(-ERR user_script:\d+:).*( script: )/s, '$1$2');
}

/** A program's last result may have `{double = x}`, for which Redis may print other last digits. The trace stays exact. */
function withShortestResult(reply: string): string {
  const result = reply.startsWith('*') ? (elementsOf(reply).at(-1) ?? '') : '';
  return reply.slice(0, reply.length - result.length) + withShortestDoubles(result);
}

/** Describes the innermost elements that differ. */
function describeDifference(redis: string, quorate: string, path: string): string {
  if (redis.startsWith('*') && quorate.startsWith('*')) {
    const [theirs, ours] = [elementsOf(redis), elementsOf(quorate)];
    const at = theirs.findIndex((element, i) => element !== ours[i]);
    if (at >= 0) return describeDifference(theirs[at] ?? '', ours[at] ?? '', `${path}[${at + 1}]`);
  }
  return `${path} differs\n  redis:   ${printable(redis)}\n  quorate: ${printable(quorate)}`;
}

export class DifferentialMode implements Mode {
  readonly counts = { programs: 0, finished: 0, syntaxErrors: 0, traced: 0, tracedErrors: 0 };
  readonly generate = generateProgram;

  constructor(
    private readonly redis: Server,
    private readonly quorate: Server,
    private readonly comparesWording = false,
  ) {}

  async check(source: string, seed: number): Promise<string | null> {
    const commands = [
      ['FLUSHALL'],
      // Otherwise, Redis would keep the cjson settings.
      ['SCRIPT', 'FLUSH'],
      ['HELLO', String(2 + (seed % 2))],
      ['EVAL', prelude(this.comparesWording) + source, String(KEYS.length), ...KEYS, ...ARGUMENTS],
      ['MGET', ...KEYS, 'other'],
    ];
    const [redis, quorate] = await Promise.all([
      this.run(this.redis, commands),
      this.run(this.quorate, commands),
    ]);
    this.count(redis.reply);
    if (redis.reply !== quorate.reply && withShortestResult(redis.reply) !== quorate.reply)
      return describeDifference(redis.reply, quorate.reply, 'the reply');
    // Only Quorate rolls back a script that fails.
    if (redis.reply.startsWith('-') || redis.data === quorate.data) return null;
    return describeDifference(redis.data, quorate.data, 'the data');
  }

  summary(): string {
    const { programs, finished, syntaxErrors, traced, tracedErrors } = this.counts;
    const percent = (part: number, all: number): string => `${((100 * part) / Math.max(1, all)).toFixed(1)}%`;
    return (
      `${percent(finished, programs)} ran to completion and returned their trace, ` +
      `${percent(syntaxErrors, programs)} had syntax errors; ` +
      `${traced} trace entries compared, ${percent(tracedErrors, traced)} of them caught errors`
    );
  }

  private async run(server: Server, commands: Command[]): Promise<{ reply: string; data: string }> {
    const replies = await server(commands);
    if (replies.length < commands.length) throw new Error('the server closed the connection');
    const [reply = '', data = ''] = replies.slice(-2);
    return { reply: this.comparesWording ? reply : withoutWording(reply), data };
  }

  private count(reply: string): void {
    const { counts } = this;
    counts.programs++;
    if (reply.startsWith('-ERR Error compiling')) counts.syntaxErrors++;
    const [mark, trace = ''] = reply.startsWith('*') ? elementsOf(reply) : [];
    if (!mark?.includes(END_MARK)) return;
    const entries = elementsOf(trace);
    counts.finished++;
    counts.traced += entries.length;
    counts.tracedErrors += entries.filter((entry) => /\nfalse, ".*error"/.test(entry)).length;
  }
}
