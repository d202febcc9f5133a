/** A container engine, as the checks see it. Docker and Podman take the same commands. */
import { spawn } from 'node:child_process';

import { Running, type Finished } from '../../chaos/processes/process-cluster.js';

/** The name that docker-compose.yml gives the image. */
export const IMAGE_NAME = 'quorate';

export interface Engine {
  readonly program: 'docker' | 'podman';
  /** The command that runs Docker Compose. */
  readonly compose: readonly string[];
}

export function attempt([program = '', ...words]: readonly string[]): Promise<Finished> {
  return new Running(spawn(program, words, { stdio: ['ignore', 'pipe', 'pipe'] })).ended;
}

/** Resolves to the command's standard output. If the command fails, the error includes all of its output. */
export async function succeed(command: readonly string[]): Promise<string> {
  const { code, out, err } = await attempt(command);
  if (code !== 0) throw new Error(`${command.join(' ')} exited with code ${code}:\n${out}${err}`);
  return out.trim();
}
