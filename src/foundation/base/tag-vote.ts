/** Finds the tag that causes most of a prefix's misses, without a counter for each tag (Boyer and Moore's majority vote). */

/** If one tag has more than half of the votes, it is `tag`. Otherwise `tag` is any of them. */
export interface TagVote {
  tag: string;
  tagLead: number;
}

/** To merge two votes, give one's `tagLead` to its `tag` in the other. */
export function voteForTag(vote: TagVote, tag: string, votes: number): void {
  if (tag === '') return;
  const lead = vote.tagLead + (tag === vote.tag ? votes : -votes);
  if (lead < 0 || vote.tag === '') vote.tag = tag;
  vote.tagLead = Math.abs(lead);
}
