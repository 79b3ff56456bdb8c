// TCP servers and clients on a demo's loopback address.
import { once } from "node:events";
import { type AddressInfo, type Server, type Socket, createConnection, createServer } from "node:net";

export const portOf = (server: Server) => (server.address() as AddressInfo).port;

export async function greeter(host: string, greeting = "hello"): Promise<Server> {
  const server = createServer((socket) => socket.on("error", () => undefined).end(greeting));
  await once(server.listen(0, host).unref(), "listening");
  return server;
}

/** A server that keeps its connections open. */
export async function holder(host: string) {
  const open = new Set<Socket>();
  const server = createServer((socket) => {
    open.add(socket);
    socket.on("error", () => undefined).on("close", () => open.delete(socket));
    socket.resume();
  });
  // Health checks of many routes connect while a test waits for a command, and Node's default backlog is 511.
  await once(server.listen({ port: 0, host, backlog: 8192 }).unref(), "listening");
  return { open, address: `${host}:${portOf(server)}` };
}

/** A connection that stays open and sends nothing. */
export async function hold(host: string, port: number, localAddress: string): Promise<Socket> {
  const socket = createConnection({ host, port, localAddress });
  await once(socket, "connect");
  return socket
    .on("error", () => undefined)
    .resume()
    .unref();
}

/** Below the ephemeral range, so that a server or client that binds port 0 cannot get a port that was allocated. */
let nextPort = 21_000;

/** Never returns the same port twice. */
export async function freePort(host: string): Promise<number> {
  for (;;) {
    const port = nextPort++;
    const server = createServer();
    try {
      await once(server.listen(port, host), "listening");
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === "EADDRINUSE") continue;
      throw error;
    }
    await once(server.close(), "close");
    return port;
  }
}

/** What the server sends until the connection ends. */
export function fetchTcp(host: string, port: number, localAddress = "127.0.0.1"): Promise<string> {
  return new Promise((resolve) => {
    let text = "";
    const socket = createConnection({ host, port, localAddress });
    socket
      .on("data", (data) => (text += data.toString()))
      .on("error", () => undefined)
      .on("close", () => resolve(text));
  });
}
