/** The third entry of `adapters`: what a server does before the rest of it is loaded. */
export { lowerHelperPriority, lowerPriorityWhileStarting } from '../process/priority.js';
