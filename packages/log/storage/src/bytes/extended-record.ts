/**
 * Schema evolution for stored records: a codec that reads a record with or without the fields that were added later.
 *
 * A record is encoded as an array of its field values. Its schema has up to five stages: the original fields and four
 * sets of appended fields. The length of the array (its "width") tells which stages are present. For example, with 5
 * original fields and 1 added field, an array of 5 is an old record, whose sixth field gets a default.
 */
import { type Codec, codec, type Fields, fields } from '@kvd/protocol';

/** A further set of fields that was appended to a record's schema. */
interface RecordExtension<Before extends object, More extends object> {
  readonly added: Fields<More>;
  /** Default values for records that lack these fields. */
  readonly defaults: (record: Before) => More;
  /** True if the record is encoded without these fields. */
  readonly omitsFields: (record: Before & More) => boolean;
}

/**
 * A codec for a record whose schema was extended with more fields. Records that lack them are decoded with the defaults
 * that `defaults` returns. A record for which `omitsFields` is true is encoded without them. `what` names the record in
 * error messages, `first` is the original schema, `added` the first set of new fields, and `further` the
 * later ones.
 */
export function extendedRecord<
  First extends object,
  Added extends object,
  More extends object = object,
  Third extends object = object,
  Last extends object = object,
>(
  what: string,
  first: Fields<First>,
  added: Fields<Added>,
  defaults: (record: First) => Added,
  omitsFields: (record: First & Added) => boolean = () => false,
  ...further: [
    RecordExtension<First & Added, More>?,
    RecordExtension<First & Added & More, Third>?,
    RecordExtension<First & Added & More & Third, Last>?,
  ]
): Codec<First & Added & More & Third & Last> {
  type Full = First & Added & More & Third & Last;
  const extensions = [{ added, defaults, omitsFields }, ...further].filter((each) => each !== undefined);
  // Each stage of the schema encodes and decodes only its own fields.
  const tables: readonly object[] = [first, ...extensions.map((extension) => extension.added)];
  const stages = tables.map((table) => fields(table as Fields<Full>));
  // widths[i] is the number of fields in a record that has stages 0 to i.
  const widths = stages.map((_, i) => stages.slice(0, i + 1).reduce((sum, { width }) => sum + width, 0));
  /** Number of stages that a record is encoded with. */
  const stagesOf = (record: Full): number =>
    2 + extensions.findLastIndex((each) => !each.omitsFields(record));
  return codec(
    (out, record) => {
      const count = stagesOf(record);
      out.array(widths[count - 1] as number);
      for (const stage of stages.slice(0, count)) stage.write(out, record);
    },
    (reader) => {
      const width = reader.readArrayHeader(widths.at(-1) as number, what);
      const count = widths.indexOf(width) + 1;
      if (count === 0) reader.refuse(`${what}: a record of ${width} fields`);
      let record: object = {};
      for (const stage of stages.slice(0, count)) record = { ...record, ...stage.read(reader) };
      for (const absent of extensions.slice(count - 1))
        record = { ...record, ...absent.defaults(record as Full) };
      return record as Full;
    },
  );
}
