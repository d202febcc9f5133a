/** Test server ports are exclusive, both within this process and across processes. */
import { execFile } from 'node:child_process';
import net from 'node:net';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';

import { expect, it } from 'vitest';

import { freePorts } from '../../../chaos/processes/own-ports.js';

const MODULE = pathToFileURL('chaos/processes/own-ports.ts').href;

it('gives each process ports of its own, even while nobody listens on them', async () => {
  const mine = new Set(await freePorts(400));
  const program = `import { freePorts } from ${JSON.stringify(MODULE)};
    console.log(JSON.stringify(await freePorts(400)));`;
  const words = ['--import', 'tsx', '--input-type=module', '--eval', program];
  const runs = [1, 2, 3].map(() => promisify(execFile)(process.execPath, words));
  for (const { stdout } of await Promise.all(runs)) {
    for (const port of JSON.parse(stdout) as number[]) {
      expect(mine.has(port), `port ${port} was handed out twice`).toBe(false);
    }
  }
});

it('allocates consecutive ports, skipping those in use', async () => {
  const [before = 0] = await freePorts(1);
  const taken = net.createServer();
  await new Promise<void>((resolve) => taken.listen(before + 2, '127.0.0.1', resolve));
  const [first = 0, ...others] = await freePorts(3);
  taken.close();
  expect(first).toBe(before + 3);
  expect(others).toEqual([first + 1, first + 2]);
});

it('never gives the same port to concurrent callers', async () => {
  const lists = await Promise.all([1, 2, 3, 4].map(() => freePorts(5)));
  expect(new Set(lists.flat()).size).toBe(20);
});
