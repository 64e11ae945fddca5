/**
 * A data directory may be the root of a volume. On ext4 it then has this subdirectory, which only root may read. It is no
 * part of the data: whatever lists, measures or copies a data directory leaves it out.
 */
export const LOST_AND_FOUND = 'lost+found';
