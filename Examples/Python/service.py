"""service.py NODE_URL PORT: queues writes for the region eu in a local holdfast-node, and receives them on PORT."""

import base64
import http.server
import json
import sys
import urllib.request

node, port = sys.argv[1], int(sys.argv[2])
# The data of the region eu, and the last position of its queue that it has applied. A real service stores both in
# one transaction of its database.
data: dict[str, str] = {}
applied = 0


def post(path: str, body: object) -> None:
    """Returns when the node has the change on its disk; raises HTTPError if it refuses the change."""
    urllib.request.urlopen(node + path, json.dumps(body).encode(), timeout=10).close()


class Region(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        global applied
        # An empty body is a probe. A batch comes again if the response is lost, so skip what is applied already.
        for entry in map(json.loads, self.rfile.read(int(self.headers["Content-Length"])).splitlines()):
            if entry["position"] > applied:
                data[entry["key"]] = base64.b64decode(entry["valueBase64"]).decode()
                applied = entry["position"]
        self.send_response_only(204)
        self.end_headers()


post("/configure", {"local": "us", "regions": ["us", "eu"]})
# The region eu is still away. The node keeps these writes, also if it is killed.
for color in "blue", "green":
    post("/append?region=eu", {"key": "user:7", "value": color})

with http.server.HTTPServer(("127.0.0.1", port), Region) as region:
    while data.get("user:7") != "green":
        region.handle_request()
print(json.dumps(data))
