/** How the reply to a command is sent: the version of the protocol, and whether the client wants it at all. One integer. */
import type { RespVersion } from '../../../kv/index.js';

export type ReplyForm = number;

const VERSION_MASK = 3;
/** Added to the version: the client doesn't want the reply (CLIENT REPLY). */
const MUTED = 8;

export function replyForm(version: RespVersion, isWanted: boolean): ReplyForm {
  return isWanted ? version : version + MUTED;
}

export function versionIn(form: ReplyForm): RespVersion {
  return (form & VERSION_MASK) === 3 ? 3 : 2;
}

export function isMuted(form: ReplyForm): boolean {
  return form >= MUTED;
}
