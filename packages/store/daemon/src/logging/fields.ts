/** The named values of a log event or of a JSON object. */

export type Fields = Readonly<Record<string, unknown>>;
