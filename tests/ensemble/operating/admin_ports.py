"""Real replicas with an admin port, and helpers that fetch its pages and metrics."""

import http.client
import json
import re

from tests.support.servers import CoordEnsemble, ProcessEnsemble

LABEL = r'\w+="(?:\\.|[^"\\])*"'
SAMPLE = re.compile(rf"(\w+)(?:\{{({LABEL}(?:,{LABEL})*)\}})? ([0-9.e+-]+)")

Scrape = dict[tuple[str, str], str]
"""Maps the name and the labels of each Prometheus series to its value."""


class Pages(ProcessEnsemble):
    def get(self, replica, path):
        connection = http.client.HTTPConnection("127.0.0.1", self.spare_ports[replica], timeout=60)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    def told(self, command):
        return json.loads(self.get(1, f"/commands/{command}")[1])


class AdminEnsemble(Pages, CoordEnsemble):
    def settings(self, replica):
        return {"admin_address": f"127.0.0.1:{self.spare_ports[replica]}"}

    def scrape(self):
        found: Scrape = {}
        for replica, process in self.processes.items():
            at = f'job="coord",instance="{replica}"'
            found["up", at] = str(int(process.running))
            for line in self.get(replica, "/metrics")[1].splitlines() if process.running else ():
                if not line.startswith(("# HELP ", "# TYPE ")):
                    match = SAMPLE.fullmatch(line)
                    assert match, line
                    name, labels, value = match.groups()
                    found[name, f"{at},{labels}" if labels else at] = value
        return found
