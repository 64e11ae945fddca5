/** How messages name an option: as the user has written it, on a command line or in a program. */

/** Takes the name of an option in its table, such as `tls-cert`. */
export type OptionNamer = (name: string) => string;

/** `--tls-cert` */
export const asFlag: OptionNamer = (name) => `--${name}`;

/** `tlsCert` */
export const asProperty: OptionNamer = (name) =>
  name.replace(/-([a-z])/g, (_, letter: string) => letter.toUpperCase());

/** Options with their values, ready to be copied: `--join a:1 --advertise b:1`, or `join: 'a:1', advertise: 'b:1'`. */
export function formatOptions(nameOf: OptionNamer, values: Readonly<Record<string, string>>): string {
  const entries = Object.entries(values);
  return nameOf === asFlag
    ? entries.map(([name, value]) => `${nameOf(name)} ${value}`).join(' ')
    : entries.map(([name, value]) => `${nameOf(name)}: '${value}'`).join(', ');
}
