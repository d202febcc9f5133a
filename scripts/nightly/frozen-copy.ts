/** The copy of one commit in which the parts run. It is a repository of its own, so nothing done in the checkout affects it. */
import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';

export function git(directory: string, ...args: string[]): string {
  return execFileSync('git', ['-C', directory, ...args], { encoding: 'utf8' }).trim();
}

/** Creates the copy if necessary, and checks out one of the checkout's commits in it, with its history. */
export function freeze(checkout: string, commit: string, copy: string): void {
  mkdirSync(copy, { recursive: true });
  git(copy, '-c', 'init.defaultBranch=main', 'init', '--quiet');
  git(copy, 'config', 'receive.shallowUpdate', 'true');
  git(checkout, 'push', '--quiet', '--force', '--no-verify', copy, `${commit}:refs/nightly/frozen`);
  git(copy, 'checkout', '--quiet', '--force', '--detach', 'refs/nightly/frozen');
  restore(copy);
}

/** Undoes whatever a part has changed. The dependencies and the build stay, because each is checked before it is used. */
export function restore(copy: string): void {
  git(copy, 'reset', '--quiet', '--hard');
  git(copy, 'clean', '--quiet', '-ffdx', '--exclude=node_modules', '--exclude=/dist');
}
