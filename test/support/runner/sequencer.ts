/** Starts the slowest files first, so that a run doesn't end with one worker on a long file. Vitest knows durations only from an earlier run. */
import { BaseSequencer, type TestSpecification } from 'vitest/node';

const SLOW =
  /\/(random-runs\/|integration\/chaos\/|(lifecycle|structure|raft\/chaos|peer-network|changed-addresses|storage-in-memory|administration|operations|differential)\.test)/;

export class SlowFirstSequencer extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const rank = ({ moduleId }: TestSpecification): number => (SLOW.test(moduleId) ? 0 : 1);
    const groupOf = ({ project }: TestSpecification): number => project.config.sequence.groupOrder;
    return (await super.sort(files)).sort((a, b) => groupOf(a) - groupOf(b) || rank(a) - rank(b));
  }
}
