/** The Cluster view's tables of the measured round trips between sites, and of the put latencies that they predict. */
import type { MsBySite, SiteLayout } from '../api/types.js';
import { leaderSite } from '../state/sites.js';
import { formatLatency } from '../ui/format.js';
import { HelpText } from '../ui/text.js';

export function SiteLatencies({ sites, predictions, bestLeaderSite }: SiteLayout) {
  if (sites.length < 2) return null;
  const names = sites.map(({ name }) => name);
  return (
    <div class="site-latencies">
      <LatencyTable
        title="Round trips between sites"
        help="The replicas measure them once a second. A dash means that there is no recent measurement."
        rowsTitle="from"
        columns={names}
        rows={sites.map(({ name, roundTripMs }) => ({
          site: name,
          // The round trip within a site is left out. It is reported as 0 if it cannot be measured.
          cells: names.map((other) => (other === name ? '' : formatCell(roundTripMs, other))),
        }))}
      />
      <LatencyTable
        title="Predicted put latency"
        help={
          predictions.length === 0
            ? 'There is no prediction, because the round trips to a quorum have not been measured recently.'
            : 'For a client at the site in each column. The best leader site has the lowest mean latency.'
        }
        rowsTitle="leader at"
        columns={names}
        rows={predictions.map(({ leaderSite: site, putMs }) => ({
          site,
          cells: names.map((clientSite) => formatCell(putMs, clientSite)),
          isCurrent: site === leaderSite.value,
          isBest: site === bestLeaderSite,
        }))}
      />
    </div>
  );
}

interface LatencyRow {
  readonly site: string;
  /** One for each column. */
  readonly cells: readonly string[];
  readonly isCurrent?: boolean;
  readonly isBest?: boolean;
}

interface LatencyTableProps {
  readonly title: string;
  readonly help: string;
  /** The heading of the first column. */
  readonly rowsTitle: string;
  /** The names of the sites. */
  readonly columns: readonly string[];
  readonly rows: readonly LatencyRow[];
}

function LatencyTable({ title, help, rowsTitle, columns, rows }: LatencyTableProps) {
  return (
    <section>
      <h2>{title}</h2>
      <HelpText>{help}</HelpText>
      {rows.length > 0 && (
        // It may scroll, so it is focusable by keyboard.
        <div class="latency-table" role="group" aria-label={title} tabIndex={0}>
          <table>
            <thead>
              <tr>
                {[rowsTitle, ...columns].map((name, index) => (
                  <th key={index} scope="col">
                    {name}
                  </th>
                ))}
              </tr>
            </thead>
            <tbody>
              {rows.map(({ site, cells, isCurrent, isBest }) => (
                <tr key={site}>
                  <th scope="row">
                    {site} {isCurrent && <span class="badge current">current</span>}{' '}
                    {isBest && <span class="badge best">best</span>}
                  </th>
                  {cells.map((text, index) => (
                    <td key={columns[index]}>{text}</td>
                  ))}
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
    </section>
  );
}

function formatCell(msBySite: MsBySite, site: string): string {
  // A site may have the name of an inherited property, such as `constructor`.
  const ms = Object.hasOwn(msBySite, site) ? msBySite[site] : undefined;
  if (ms === undefined) return '–';
  return ms < 1 ? '< 1 ms' : formatLatency(ms);
}
