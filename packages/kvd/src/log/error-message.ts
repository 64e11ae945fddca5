/** Converts a thrown value to text for a log line or an error message. */

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
