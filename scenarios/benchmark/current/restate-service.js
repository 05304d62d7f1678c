// A Restate service whose virtual objects are sets. `front` calls them, so each element crosses partitions.
const restate = require("@restatedev/restate-sdk");

const elements = async (context) => (await context.get("elements")) ?? [];
const sets = restate.object({
  name: "sets",
  handlers: {
    add: async (context, value) => context.set("elements", [...(await elements(context)), value]),
    read: elements,
  },
});
const front = restate.service({
  name: "front",
  handlers: { add: (context, { key, value }) => context.objectClient(sets, String(key)).add(value) },
});

async function register() {
  const request = {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ uri: "http://service:9080" }),
  };
  const response = await fetch("http://n1:9070/deployments", request).catch(() => null);
  if (!response?.ok) setTimeout(register, 1000);
}

restate.serve({ services: [sets, front], port: 9080 }).then(register);
