/** Founds an empty cluster on disk once. Every drill starts from a copy, and saves the founding. */
import path from 'node:path';
import { NotBegun } from '../../index.js';
import { DrillCluster } from './drill-cluster.js';
import { freePorts } from './free-ports.js';

export interface Template {
  readonly dir: string;
  readonly port: number;
  readonly replicas: number;
}

/** Makes templates on demand under `dir`, one for each number of replicas. */
export class Templates {
  private readonly made = new Map<number, Promise<Template>>();

  constructor(private readonly dir: string) {}

  /**
   * Returns the template for a number of replicas. @throws NotBegun when the cluster cannot be
   * founded
   */
  of(replicas: number): Promise<Template> {
    const template = this.made.get(replicas) ?? this.make(replicas);
    this.made.set(replicas, template);
    return template;
  }

  private async make(replicas: number): Promise<Template> {
    const template = {
      dir: path.join(this.dir, `founded-${replicas}`),
      port: await freePorts(replicas),
      replicas,
    };
    const cluster = new DrillCluster(template);
    try {
      await cluster.found();
    } catch (error) {
      const why = error instanceof Error ? error.message : String(error);
      throw new NotBegun(`no cluster of ${replicas} could be founded: ${why}`);
    } finally {
      await cluster.close();
    }
    return template;
  }
}
