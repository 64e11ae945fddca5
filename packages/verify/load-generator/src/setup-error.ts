/** A drill or benchmark could not start: its cluster could not be created, or its watches did not start. */
export class RunSetupError extends Error {}
