/** The chaos harness's command line: what it accepts, what it rejects, and its error messages. */
import { expect, test } from 'vitest';

import { readsOf } from '../../../chaos/cluster/servers.js';
import { readCommandLine, repeatLine, UsageError, type CommandLine } from '../../../chaos/options.js';

const read = (line: string): CommandLine | null =>
  readCommandLine(line === '' ? [] : line.split(' '), () => 5);

test('without options, everything is enabled and the seed is random', () => {
  const options = read('')?.options;
  expect(options).toMatchObject({ nodes: 5, seconds: 300, seed: 5 });
  expect(options?.workloads).toEqual([
    'register',
    'counter',
    'transaction',
    'cas',
    'set',
    'ttl',
    'steady',
    'large',
    'bank',
    'append',
    'queue',
    'proxy',
    'backup',
  ]);
  expect(read('--help')).toBe(null);
});

test('the command line that repeats a run parses to the original options', () => {
  const options = read(
    '--nodes 3 --shards 5 --minutes 0.5 --seed 9 --faults kill --workload set,feed --evict --reads quorum',
  )?.options;
  expect(options).toMatchObject({
    nodes: 3,
    seconds: 30,
    seed: 9,
    faults: ['kill'],
    workloads: ['set', 'feed'],
    evicts: true,
    reads: 'quorum',
  });
  const line = repeatLine(options as CommandLine['options']);
  expect(read(line.replace('npm run chaos -- ', ''))?.options).toEqual(options);
});

test('the command line that repeats a run has the default number of shards, which depends on the machine', () => {
  expect(repeatLine(read('')?.options as CommandLine['options'])).toMatch(/ --shards \d+ /);
});

test.each([
  ['--seed 1', 'lease'],
  ['--seed 2', 'quorum'],
  ['--seed 1 --reads quorum', 'quorum'],
  ['--seed 2 --reads lease', 'lease'],
  ['--seed 1 --break read-without-quorum', 'quorum'],
  ['--seed 2 --break holder-skipped', 'lease'],
])('%s uses %s reads', (line, mode) => {
  expect(readsOf(read(line)?.options as CommandLine['options'])).toBe(mode);
});

test('the command line that repeats a run keeps --values', () => {
  expect(repeatLine(read('--values')?.options as CommandLine['options'])).toMatch(/ --values$/);
});

test('a run without faults can be requested', () => {
  const options = read('--faults none')?.options;
  expect(options?.faults).toEqual([]);
  expect(repeatLine(options as CommandLine['options'])).toContain('--faults none ');
});

test.each([
  ['--workload sets', 'unknown value "sets"; valid values are register, counter'],
  ['--faults kil', 'unknown value "kil"; valid values are kill'],
  ['--secure --workload cluster-client', '--secure cannot be used'],
  ['--values --workload large', '--values needs the workloads'],
  ['--nodes 2', '--nodes: expected a number from 3 to 9, not "2"'],
  ['--nodes 3.5', 'a whole number'],
  ['--minutes soon', '--minutes'],
  ['--sed 3', "Unknown option '--sed'"],
])('%s is rejected', (line, words) => {
  expect(() => read(line)).toThrow(UsageError);
  expect(() => read(line)).toThrow(words);
});
