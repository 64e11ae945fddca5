/** ZooKeeper as Debian's package and the project's start script configure it: forceSync is on, with a 1,000 MB heap. */
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { sendLine } from '../../harness/probes.js';
import { missingFromPath } from '../../harness/programs.js';
import type { Member, System } from '../../harness/system.js';

const JAR = '/usr/share/java/zookeeper.jar';
const MAIN_CLASS = 'org.apache.zookeeper.server.quorum.QuorumPeerMain';
const LOG4J_PROPERTIES = `log4j.rootLogger=WARN, CONSOLE
log4j.appender.CONSOLE=org.apache.log4j.ConsoleAppender
log4j.appender.CONSOLE.layout=org.apache.log4j.SimpleLayout
`;

export const zookeeper: System = {
  name: 'zookeeper',
  client: 'node-zookeeper-client',
  synced: 'every acknowledged write, on a majority',
  size: 3,
  isResizable: false,
  missingPrograms: () => [
    ...missingFromPath('java', 'zookeeper'),
    ...(existsSync(JAR) ? [] : [`no ${JAR} (Debian: zookeeper)`]),
  ],

  async version(sandbox) {
    const output = await sandbox.run('java', ['-cp', JAR, 'org.apache.zookeeper.version.VersionInfoMain']);
    return /version (\d[\d.]*\d)/.exec(output)?.[1];
  },

  configure({ id, directory, ports }, members) {
    const file = path.join(directory, 'zoo.cfg');
    const data = path.join(directory, 'data');
    const lines = [
      'tickTime=2000',
      'initLimit=10',
      'syncLimit=5',
      `dataDir=${data}`,
      `clientPort=${ports.client}`,
      'clientPortAddress=127.0.0.1',
      'admin.enableServer=false',
      '4lw.commands.whitelist=srvr',
      ...members.map((each) => `server.${each.id}=127.0.0.1:${each.ports.peer}:${each.ports.extra}`),
    ];
    mkdirSync(data, { recursive: true });
    writeFileSync(path.join(data, 'myid'), String(id));
    writeFileSync(file, `${lines.join('\n')}\n`);
    writeFileSync(path.join(directory, 'log4j.properties'), LOG4J_PROPERTIES);
    return { command: 'java', args: ['-Xmx1000m', '-cp', `${directory}:${JAR}`, MAIN_CLASS, file] };
  },

  isReady: async (member) => (await modeOf(member)) !== undefined,

  async findLeader(members) {
    for (const member of members) if ((await modeOf(member)) === 'leader') return member;
    return undefined;
  },
};

/** Returns 'leader' or 'follower', or undefined while the member has not joined a quorum. */
async function modeOf({ ports }: Member): Promise<string | undefined> {
  return /^Mode: (\w+)/m.exec(await sendLine(ports.client, 'srvr'))?.[1];
}
