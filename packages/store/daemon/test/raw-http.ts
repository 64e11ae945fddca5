/** Talks to the HTTP server without an HTTP client, and waits for it to stall. */
import { connect, type Socket } from 'node:net';

/** Sends `text` on a socket, and returns everything that came back until the server closed it. */
export function raw(port: number, text: string | Buffer): { socket: Socket; closed: Promise<string> } {
  const socket = connect(port, '127.0.0.1');
  const chunks: Buffer[] = [];
  socket.on('data', (chunk: Buffer) => chunks.push(chunk));
  const closed = new Promise<string>((resolve) => {
    socket.on('error', () => undefined);
    socket.on('close', () => resolve(Buffer.concat(chunks).toString()));
  });
  socket.write(text);
  return { socket, closed };
}

/** Waits until the number has not changed for a while. */
export async function settled(read: () => number): Promise<void> {
  let last = -1;
  for (let same = 0; same < 20; same += 1) {
    if (read() !== last) same = 0;
    last = read();
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
}
