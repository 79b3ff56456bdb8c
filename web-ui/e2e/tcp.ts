// TCP servers and clients on a demo's loopback address.
import { once } from "node:events";
import { type AddressInfo, type Server, createConnection, createServer } from "node:net";

export const portOf = (server: Server) => (server.address() as AddressInfo).port;

export async function greeter(host: string, greeting = "hello"): Promise<Server> {
  const server = createServer((socket) => socket.on("error", () => undefined).end(greeting));
  await once(server.listen(0, host).unref(), "listening");
  return server;
}

export async function freePort(host: string): Promise<number> {
  const server = await greeter(host);
  const port = portOf(server);
  await once(server.close(), "close");
  return port;
}

/** What the server sends until the connection ends. */
export function fetchTcp(host: string, port: number, localAddress = "127.0.0.1"): Promise<string> {
  return new Promise((resolve) => {
    let text = "";
    const socket = createConnection({ host, port, localAddress });
    socket.on("data", (data) => (text += data.toString())).on("error", () => undefined).on("close", () => resolve(text));
  });
}
