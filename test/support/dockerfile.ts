/** What the Dockerfile says, for the tests that compare other files with it. test/containers runs the image itself. */
import { readFileSync } from 'node:fs';

const DOCKERFILE = readFileSync('Dockerfile', 'utf8');
const LAST_STAGE = DOCKERFILE.slice(DOCKERFILE.lastIndexOf('\nFROM '));

/** Returns the arguments of each instruction with this name. */
function argumentsOf(name: string, text = LAST_STAGE): string[] {
  return [...text.matchAll(new RegExp(`^${name} (.*)$`, 'gm'))].map(([, rest = '']) => rest);
}

const wordsOf = (name: string): string[] => argumentsOf(name).flatMap((rest) => rest.split(' '));
const listOf = (name: string): string[] => JSON.parse(argumentsOf(name).at(-1) ?? '[]') as string[];

export const IMAGE = {
  base: wordsOf('FROM')[0] ?? '',
  environment: Object.fromEntries(wordsOf('ENV').map((pair) => pair.split('=') as [string, string])),
  ports: wordsOf('EXPOSE'),
  entryPoint: listOf('ENTRYPOINT'),
  command: listOf('CMD'),
  /** The files and directories that any stage copies from the repository. */
  sources: argumentsOf('COPY', DOCKERFILE)
    .filter((rest) => !rest.startsWith('--from='))
    .flatMap((rest) => rest.split(' ').slice(0, -1)),
};
