/**
 * Runs a CLI command against real nodes without starting the program, which takes far longer than most commands do. Use
 * it for setup and polling. It supports neither TLS nor logins, and paths are relative to the repository.
 */
import { createGrpcControlClient } from '../../../src/adapters/control/index.js';
import { ttyOfProcess } from '../../../src/cli/index.js';
import { runCommand, type RanCommand } from '../clients/command-line.js';

export function runInProcess(...words: string[]): Promise<RanCommand> {
  const control = createGrpcControlClient();
  const { monoMs, sleep } = ttyOfProcess();
  return runCommand(words, control, { monoMs, sleep }).finally(() => control.close());
}
