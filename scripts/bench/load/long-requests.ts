/** The longest-running request of each kind that a client can send. All of their keys are in one shard. */

export type Command = readonly (string | number | Buffer)[];

export interface LongRequest {
  readonly name: string;
  /** Setup commands that finish before the measurement starts. */
  readonly before?: () => Iterable<Command>;
  readonly commands: () => readonly Command[];
}

const MIB = 1024 * 1024;
const script = (text: string, ...args: string[]): Command => ['EVAL', text, 1, '{s}', ...args];
const transaction = (commands: readonly Command[]): Command[] => [['MULTI'], ...commands, ['EXEC']];
const list = <T>(count: number, create: (i: number) => T): T[] =>
  Array.from({ length: count }, (_, i) => create(i));
const manyKeys = (): Command[] =>
  list(100, (page) => ['MSET', ...list(1000, (i) => [`{s}${page}:${i}`, 1]).flat()]);
const longValue = (mib: number): Command =>
  script(`redis.call('SETRANGE', '{s}long', ${mib * MIB - 1}, 'x')`);

function json(): string {
  const job = (id: number): object => ({
    id,
    name: `job number ${id}`,
    tags: ['mail', 'retry'],
    delay: 1.5,
    done: false,
  });
  return JSON.stringify(list(72_000, job));
}

export const LONG_REQUESTS: readonly LongRequest[] = [
  {
    name: '60,000 calls in a script',
    commands: () => [
      script("for i = 1, 30000 do redis.call('SET', '{s}' .. i, i) redis.call('DEL', '{s}' .. i) end"),
    ],
  },
  { name: 'cjson on 6 MB', commands: () => [script('return #cjson.encode(cjson.decode(ARGV[1]))', json())] },
  {
    name: 'MULTI of 100,000 SET',
    commands: () => transaction(list(100_000, (i) => ['SET', `{s}${i}`, 'waiting'])),
  },
  { name: 'endless loop', commands: () => [script('while true do end')] },
  { name: 'endless loop in EVAL_RO', commands: () => [['EVAL_RO', 'while true do end', 1, '{s}']] },
  { name: 'endless tables', commands: () => [script('local t = {} while true do t[#t + 1] = {#t} end')] },
  {
    name: 'endless keys of a table',
    commands: () => [script("local t = {} for i = 1, 1e9 do t['k' .. i] = i end")],
  },
  {
    name: 'endless strings',
    commands: () => [script("local s = ('x'):rep(16e6) while true do (s .. s):upper() end")],
  },
  {
    name: 'endless pattern',
    commands: () => [script("return ('x'):rep(300000):find(('.-'):rep(150) .. 'y')")],
  },
  {
    name: 'endless writes, rolled back',
    commands: () => [script("for i = 1, 1e9 do redis.call('SET', '{s}' .. i, i) end")],
  },
  {
    name: 'endless KEYS over 100,000 keys',
    before: manyKeys,
    commands: () => [script("while true do redis.call('KEYS', '{s}nothing*') end")],
  },
  {
    name: 'MULTI of 300 endless scripts',
    commands: () => transaction(list(300, () => script('while true do end'))),
  },
  { name: 'pipeline of 300 endless scripts', commands: () => list(300, () => script('while true do end')) },
  {
    name: 'MULTI of EXPIRE and APPEND on 8 MiB',
    before: () => [longValue(8)],
    commands: () =>
      transaction(
        list(10_000, (i) => (i % 2 === 0 ? ['EXPIRE', '{s}long', 999] : ['APPEND', '{s}long', 'x'])),
      ),
  },
  {
    name: 'endless COPY and APPEND of 63 MiB',
    before: () => [longValue(63)],
    commands: () => [
      script(
        "while true do redis.call('COPY', '{s}long', '{s}copy', 'REPLACE') redis.call('APPEND', '{s}copy', 'x') end",
      ),
    ],
  },
  {
    name: 'BITOP NOT of 63 MiB',
    before: () => [longValue(63)],
    commands: () => [['BITOP', 'NOT', '{s}copy', '{s}long']],
  },
];
