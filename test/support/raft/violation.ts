/** The error that a checker throws when a Raft guarantee is violated. `rule` names the guarantee. */
export class RaftViolation extends Error {
  override readonly name = 'RaftViolation';

  constructor(
    readonly rule: string,
    what: string,
  ) {
    super(what);
  }
}
