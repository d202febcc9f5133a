/**
 * `npm run chaos -- checkpoints [ROUNDS]` kills a node with kill -9 while it writes a checkpoint, 100 times by default.
 */
import { killDuringCheckpoints } from './processes/checkpoint-kills.js';
import { Sandbox } from './processes/process-cluster.js';

const rounds = Number(process.argv[2] ?? 100);
if (!Number.isInteger(rounds) || rounds < 1) {
  process.stderr.write('npm run chaos -- checkpoints [ROUNDS]: expected a number of kills, 1 or more\n');
  process.exit(2);
}
const sandbox = new Sandbox();
try {
  const { during, files, acknowledged } = await killDuringCheckpoints(sandbox, rounds, (counts) => {
    if (counts.rounds % 10 === 0)
      process.stdout.write(
        `${counts.rounds} kills, ${counts.during} of them during a checkpoint; ${counts.acknowledged} writes acknowledged\n`,
      );
  });
  process.stdout.write(
    `ok: ${rounds} kills, ${during} left a partly written checkpoint, ${files} complete checkpoints were found; ` +
      `all ${acknowledged} acknowledged writes survived, and none was applied twice\n`,
  );
} finally {
  await sandbox.close();
}
