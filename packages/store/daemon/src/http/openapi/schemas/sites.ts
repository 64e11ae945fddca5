/** The schemas of sites (membership/sites.ts in @kvd/protocol), which status and membership reports share. */
import { arrayOf, boolean, component, integer, mapOf, number, object, string } from '../json-schema.js';

const SITE = component(
  'Site',
  'A data center or availability zone.',
  object({
    name: string(),
    members: arrayOf(integer(), 'The ids of its members.'),
    voters: integer('How many of the members vote, including witnesses.'),
    survivesLoss: boolean('Whether the cluster stays available, and loses no write, without this site.'),
    roundTripMs: mapOf(number(), 'The round trip to each site that has been measured, by name.'),
  }),
);
const LATENCY_PREDICTION = component(
  'LatencyPrediction',
  'The predicted latency of a put or a linearizable get while the leader is at one site.',
  object({
    leaderSite: string(),
    putMs: mapOf(number(), 'The latency for a client at each site that has been measured, by name.'),
  }),
);

export const SITE_LAYOUT = component(
  'SiteLayout',
  'How the members are spread over sites. Absent if no member has a site.',
  object({
    sites: arrayOf(SITE),
    predictions: arrayOf(LATENCY_PREDICTION, 'One for each site that could lead now.'),
    bestLeaderSite: string(
      'The leader site with the lowest mean latency, or empty if there is no prediction.',
    ),
    warnings: arrayOf(string(), 'What is risky about the layout, for people.'),
  }),
);

export const SITE_NAME = string('The site of the replica, or empty.');
export const PREFERRED_SITES = arrayOf(string(), 'The sites at which the leader should be, best first.');
export const LEADER_PINNED = boolean(
  'True if the leader stays outside the first preferred site because `move-leader` put it there.',
);
export const HOLDS_UPGRADE = boolean('Whether the replica was started with `--hold-upgrade`.');
