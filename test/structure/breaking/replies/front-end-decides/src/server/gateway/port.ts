/** A port that lets front ends discard results. */
export type { ResultStreams } from './streams/result-streams.js';
