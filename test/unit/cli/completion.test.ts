/**
 * `quorate completion` offers every command and flag where it is valid. The tests run the scripts in the real shells.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';

import { FakeCluster } from '../../support/clients/cluster-replies.js';
import { runCommand } from '../../support/clients/command-line.js';
import { skipWithout } from '../../support/platforms/features.js';

const noCluster = new FakeCluster(() => expect.unreachable('no cluster is asked'));

async function scriptFor(shell: string): Promise<string> {
  const { code, out } = await runCommand(['completion', shell], noCluster);
  expect(code).toBe(0);
  return out;
}

/** What bash offers for the last word. */
function offered(script: string, ...words: string[]): string[] {
  const ask = `${script}\nCOMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); _quorate; printf '%s\\n' "\${COMPREPLY[@]}"`;
  const out = execFileSync('bash', ['-c', ask, 'bash', 'quorate', ...words], { encoding: 'utf8' });
  return out.split('\n').filter((word) => word !== '');
}

describe('completion', () => {
  it('offers commands, then subcommands, then flags, and files for values', async (context) => {
    skipWithout('a Unix shell', context);
    const script = await scriptFor('bash');
    expect(offered(script, 'sh')).toEqual(['shard']);
    expect(offered(script, 'shard', 'ver')).toEqual(['verify']);
    expect(offered(script, 'shard', 'recover', '--fr')).toEqual(['--from']);
    expect(offered(script, 'node', 'drain', '3', '--dry')).toEqual(['--dry-run']);
    expect(offered(script, 'server', '--raft-tick')).toEqual(['--raft-tick-ms']);
    expect(offered(script, 'server', '--data', '/et')).toEqual(['/etc']);
    expect(offered(script, 'completion', 'z')).toEqual(['zsh']);
  });

  it('offers the same for zsh and fish', async () => {
    for (const shell of ['zsh', 'fish']) {
      const script = await scriptFor(shell);
      expect(script).toContain('shard/recover');
      expect(script).toContain('raft-tick-ms');
      expect(script).not.toContain('watch-parent');
    }
  });

  it.for([
    ['fish', ['--no-config'], "complete -C 'quorate shard ver'", 'verify\tcompare'],
    ['zsh', ['-f'], 'print -r -- "${functions[_quorate]}"', "'verify:compare"],
  ] as const)('is accepted by %s itself', async ([shell, words, ask, expected], context) => {
    if (spawnSync(shell, ['--version']).error !== undefined)
      context.skip(`${shell} is not installed (apt-get install ${shell})`);
    const script = await scriptFor(shell);
    // zsh defines compdef only when its completion system is initialized.
    const before = shell === 'zsh' ? 'compdef() { : }\n' : '';
    // The script is too long for an argument.
    const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-completion-'));
    context.onTestFinished(() => rmSync(directory, { recursive: true }));
    const file = path.join(directory, 'script');
    writeFileSync(file, `${before}${script}\n${ask}`);
    const { status, stdout, stderr } = spawnSync(shell, [...words, file], { encoding: 'utf8' });
    expect([status, stderr]).toEqual([0, '']);
    expect(stdout).toContain(expected);
  });

  it('rejects another shell and lists the supported ones', async () => {
    const { code, err } = await runCommand(['completion', 'tcsh'], noCluster);
    expect([code, err]).toEqual([2, expect.stringContaining('bash, zsh, fish')]);
  });
});
