/**
 * The names of the supported history formats. They are in a separate file so that they can be imported without loading
 * the checker.
 */

/**
 * kvd: see CHECKER.md. jepsen: the log of Jepsen's etcd test. edn: a map for each event. auto: detected from the
 * beginning.
 */
export const FORMATS = ['auto', 'kvd', 'jepsen', 'edn'] as const;
export type Format = (typeof FORMATS)[number];
