"""Live settings as a global of a Flask application.

Output:
    2.5
"""

from flask import Flask

from coord import client

zk = client.blocking.shared()
zk.put("/rate", b"2.5")
config = zk.config("/rate", float)
config.ready(timeout=10)
app = Flask(__name__)


@app.get("/rate")
def rate() -> str:
    return str(config.current)


print(app.test_client().get("/rate").text)
