/** Runs the steps on large collections in Redis and in Quorate, while another client keeps writing to Quorate. */
import { RespClient } from '../../../chaos/clients/resp-client.js';
import { valuesOf } from '../../../chaos/processes/parse-metrics.js';
import type { ServerNode } from '../../../chaos/processes/process-cluster.js';
import { SteadyWrites } from '../../../scripts/bench/load/steady-writes.js';
import { AllowedDifferences, Verdict } from '../allowed-differences.js';
import { elementsOf, RawClient, type Command } from '../raw-client.js';
import { readSyntax } from '../redis-syntax.js';
import { ask } from '../servers.js';
import { fillSteps, PAYLOAD, stepsFor, WITHOUT_STEP, type Step } from './steps.js';

/** A step that takes longer than this is treated as hung. */
const STEP_MS_MAX = 300_000;
const SLOW_STEP_MS = 1000;
const WRITES_PER_SECOND = 100;
/** The steps don't use this database, so they don't see the writer's key. */
const WRITER_DATABASE = 15;
const SHOWN_CHARACTERS_MAX = 200;

/** The servers must be empty, and Quorate must have one shard. Returns a line for each problem. */
export async function compareLargeCollections(
  redisPort: number,
  nodes: readonly ServerNode[],
  elements: number,
  print: (line: string) => void,
): Promise<string[]> {
  const allowed = new AllowedDifferences(1);
  const steps = stepsFor(elements);
  const address = nodes[0]?.resp ?? '';
  const problems = await checkCoverage(steps, allowed, `127.0.0.1:${redisPort}`, address);
  const redis = await RawClient.connect(redisPort, STEP_MS_MAX);
  const clients = await Promise.all(nodes.map(({ ports }) => RawClient.connect(ports.resp, STEP_MS_MAX)));
  const comparison = new StepComparison(redis, clients, allowed, problems);
  const termsBefore = await termsOf(nodes);
  const writerClient = await RespClient.connect(address);
  await writerClient.call('SELECT', WRITER_DATABASE);
  const writer = new SteadyWrites(writerClient, WRITES_PER_SECOND, (n) => ['SET', 'steady', n]);

  const run = async (name: string, group: Iterable<Step>): Promise<void> => {
    const [startMs, problemCount, errorCount] = [performance.now(), problems.length, writer.errors.length];
    for (const step of group) await comparison.play(step);
    for (const error of new Set(writer.errors.slice(errorCount)))
      problems.push(`the writer got ${error} during ${name}`);
    const tookMs = performance.now() - startMs;
    if (tookMs >= SLOW_STEP_MS) print(`${(tookMs / 1000).toFixed(1)} s: ${name}`);
    for (const problem of problems.slice(problemCount)) print(problem);
  };
  try {
    await run('the fill', fillSteps(elements));
    // After a failed fill, most replies would differ.
    if (comparison.hasFoundProblem) problems.push('the steps were not run, because the fill failed');
    else for (const step of steps) await run(step.map(nameOf).join('; '), [step]);
    const errorCount = writer.errors.length;
    await writer.stop();
    for (const error of new Set(writer.errors.slice(errorCount))) problems.push(`the writer got ${error}`);
  } finally {
    writerClient.close();
    await writer.stop();
    for (const client of [redis, ...clients]) client.close();
  }

  const termsAfter = await termsOf(nodes);
  const slowestMs = Math.round(writer.takeFigures().slowestMs);
  print(`the writer: ${writer.acknowledged} writes, ${writer.errors.length} errors, slowest ${slowestMs} ms`);
  print(`Raft terms: ${termsBefore} before, ${termsAfter} after`);
  if (termsAfter !== termsBefore) problems.push('there was an election');
  return problems;
}

class StepComparison {
  hasFoundProblem = false;
  private readonly startMs = performance.now();
  private stepCount = 0;
  private payload = '';

  /** `nodes` has a connection to each Quorate node. Differences are added to `problems`. */
  constructor(
    private readonly redis: RawClient,
    private readonly nodes: readonly RawClient[],
    private readonly allowed: AllowedDifferences,
    private readonly problems: string[],
  ) {}

  async play(step: Step): Promise<void> {
    const node = this.nodes[this.stepCount++ % this.nodes.length] as RawClient;
    const commands = step.map((command) => command.map((word) => (word === PAYLOAD ? this.payload : word)));
    const [theirs, ours] = await Promise.all([repliesTo(commands, this.redis), repliesTo(commands, node)]);
    if (ours.length < commands.length)
      throw new Error(`Quorate closed the connection at ${nameOf(commands[ours.length] ?? [])}`);
    let queued: Command[] = [];
    const found = commands.flatMap((command, i) => {
      const [redis = 'closed', quorate = 'closed'] = [theirs[i], ours[i]];
      if (command.slice(0, 2).includes('DUMP')) this.payload = redis.slice(redis.indexOf('\n') + 1, -2);
      if (command[0] === 'MULTI') queued = [];
      if (redis === '+QUEUED\r\n') queued.push(command);
      return this.problemOf(command, redis, quorate, queued) ?? [];
    });
    // The later commands of a step usually differ only as a consequence.
    this.problems.push(...found.slice(0, 1));
    this.hasFoundProblem ||= found.length > 0;
  }

  private problemOf(command: Command, redis: string, quorate: string, queued: Step): string | null {
    const [name = ''] = command;
    if (redis.startsWith('-')) return `Redis rejects ${nameOf(command)}: ${excerpt(redis, 0)}`;
    // HELLO describes the server.
    if (name === 'HELLO' && !quorate.startsWith('-')) return null;
    const elapsedMs = performance.now() - this.startMs;
    const verdict = this.allowed.compare({ command, redis, quorate, elapsedMs }, queued);
    // After SPOP the servers have different members, so its step deletes the set. No other step may leave different data.
    if (verdict === Verdict.same || (verdict === Verdict.ends && name === 'SPOP')) return null;
    let at = 0;
    while (at < redis.length && redis[at] === quorate[at]) at++;
    return `${nameOf(command)} differs at byte ${at}\n  redis:   ${excerpt(redis, at)}\n  quorate: ${excerpt(quorate, at)}`;
  }
}

/** A step that begins with a scan has no other commands. Its pages are joined into one reply. */
async function repliesTo(step: Step, client: RawClient): Promise<string[]> {
  const [name = '', key = '', , ...options] = step[0] ?? [];
  if (!name.endsWith('SCAN')) return client.ask(step);
  const pages: string[][] = [];
  let cursor = '0';
  do {
    const replies = await client.ask([[name, key, cursor, ...options]]);
    const [next, page] = elementsOf(replies[0] ?? '');
    if (next === undefined || page === undefined) return replies;
    pages.push(elementsOf(page));
    cursor = next.split('\r\n')[1] ?? '';
  } while (cursor !== '0');
  const elements = pages.flat();
  return [`*2\r\n$1\r\n0\r\n*${elements.length}\r\n${elements.join('')}`];
}

/** Every command that Quorate lists needs either a step or a reason. So does each subcommand that Redis has for it. */
async function checkCoverage(
  steps: readonly Step[],
  allowed: AllowedDifferences,
  redis: string,
  quorate: string,
): Promise<string[]> {
  const inRedis = [...(await ask(redis, readSyntax)).keys()];
  const served = (await ask(quorate, (client) => client.call('COMMAND', 'LIST'))) as string[];
  const names = served.flatMap((name) => {
    if (name.includes('|')) return [];
    const subcommands = inRedis.filter((other) => other.startsWith(`${name}|`));
    return subcommands.length > 0 ? subcommands : name;
  });
  const used = new Set(
    steps.flat().flatMap(([name = '', first = '']) => [name, `${name}|${first}`].map((s) => s.toLowerCase())),
  );
  const missing = [...new Set(names)].filter((name) => allowed.isCompared(name) && !used.has(name));
  return [
    ...missing.filter((name) => !Object.hasOwn(WITHOUT_STEP, name)).map((name) => `${name} has no step`),
    ...Object.keys(WITHOUT_STEP)
      .filter((name) => !missing.includes(name))
      .map((name) => `${name} needs no entry in WITHOUT_STEP`),
  ];
}

/** The term of each replica on each node. */
async function termsOf(nodes: readonly ServerNode[]): Promise<string> {
  const terms = await Promise.all(
    nodes.map(async ({ ports, number }) => {
      const page = await (await fetch(`http://127.0.0.1:${ports.http}/metrics`)).text();
      const values = valuesOf([page], 'raft_term{');
      if (values.length === 0) throw new Error(`node ${number} reports no Raft terms`);
      return values;
    }),
  );
  return JSON.stringify(terms);
}

function nameOf(command: Command): string {
  return command
    .slice(0, 4)
    .map((word) => JSON.stringify(word.slice(0, 16)).slice(1, -1))
    .join(' ');
}

function excerpt(reply: string, at: number): string {
  const from = Math.max(0, at - SHOWN_CHARACTERS_MAX / 4);
  return `${JSON.stringify(reply.slice(from, from + SHOWN_CHARACTERS_MAX))} (${reply.length} bytes)`;
}
