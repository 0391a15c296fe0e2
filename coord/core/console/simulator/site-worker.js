// Runs coord.core.console.simulator.runs in Pyodide, and answers each query with a recording as JSON.

import createPyodideModule from "./pyodide/pyodide.asm.js";
import { loadPyodide } from "./pyodide/pyodide.js";

const PROGRAM = `
import json, random
from urllib.parse import parse_qsl
from coord.core.console.answers import NotShownError
from coord.core.console.simulator.runs import Simulator

simulator = Simulator(lambda seed: random.Random(seed).randint)

def answer(query):
    steps = simulator.answer(dict(parse_qsl(query, keep_blank_values=True)))
    try:
        while True:
            next(steps)
    except StopIteration as end:
        return json.dumps(end.value)
    except NotShownError as refused:
        return json.dumps({"error": str(refused)})

answer
`;

async function start() {
  const indexURL = new URL("pyodide/", import.meta.url).href;
  const [archive, lock, wasm] = await Promise.all(["../python.zip", "pyodide-lock.json", "pyodide.asm.wasm"].map(async (name) => {
    const response = await fetch(new URL(name, indexURL));
    if (!response.ok) throw new Error(`${response.url} gives status ${response.status}`);
    return response;
  }));
  // Pyodide fetches this file itself, and hangs if the web server does not know its content type.
  const plainFetch = fetch;
  self.fetch = async (url, options) => (String(url).endsWith(".wasm")
    ? new Response(wasm.body, { headers: { "Content-Type": "application/wasm" } }) : plainFetch(url, options));
  const pyodide = await loadPyodide({ indexURL, packageBaseUrl: indexURL, lockFileContents: await lock.text(), createPyodideModule });
  pyodide.unpackArchive(await archive.arrayBuffer(), "zip");
  return pyodide.runPython(PROGRAM);
}

const started = start();
onmessage = ({ data, ports: [port] }) => started.then((answer) => answer(data))
  .catch((error) => JSON.stringify({ error: error.message })).then((text) => port.postMessage(text));
