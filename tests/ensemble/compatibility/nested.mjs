// A leader takes a second lock, and works until it loses one of the two.

import { once } from "node:events";
import { Client } from "../../../docs/examples/node/coord.mjs";

const client = new Client({ gateways: [process.env.COORD_HTTP] });

async function work({ signal }) {
  console.log("working");
  await once(signal, "abort");
}

const lead = ({ signal }) => client.withLock("/shop/job", work, { signal });
await client
  .lead("/shop/leader", "anna", lead)
  .catch((error) => console.log(`lead ended: ${error.message}`));
