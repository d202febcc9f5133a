import { expect, test } from 'vitest';
import { CheckpointQueue } from '../../../../src/replication/host/host.js';

test('runs one checkpoint at a time, in request order', () => {
  const queue = new CheckpointQueue();
  const lines: string[] = [];
  const finish: (() => void)[] = [];
  for (const name of ['a', 'b', 'c']) {
    queue.add((done) => {
      lines.push(`start ${name}`);
      finish.push(done);
    });
  }
  expect(lines).toEqual(['start a']);
  finish[0]?.();
  expect(lines).toEqual(['start a', 'start b']);
  finish[1]?.();
  finish[2]?.();
  queue.add((done) => {
    lines.push('start d');
    done();
  });
  expect(lines).toEqual(['start a', 'start b', 'start c', 'start d']);
});

test('a checkpoint that finishes immediately lets the next one start', () => {
  const queue = new CheckpointQueue();
  let started = 0;
  let finish = (): void => undefined;
  queue.add((done) => (finish = done));
  for (let i = 0; i < 100; i++) {
    queue.add((done) => {
      started++;
      done();
    });
  }
  finish();
  expect(started).toBe(100);
});
