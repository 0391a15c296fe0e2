"""How the gateway guards against web pages: the requests it rejects, and its response headers."""


def test_requests_with_browser_headers_or_an_unlisted_public_host_name_get_403(start):
    http = start(hosts={"coord.example.com"})
    assert http("PUT data/a", origin="null").problem == (403, "forbidden")
    assert http("GET data/", sec_fetch_site="same-origin").status == 403
    for host in ("page.example:4181", "localhost.example", "127.0.0.1.example.", "svc.example"):
        assert "--allow-host" in http("GET data/", host=host).json["detail"]
    for host in ("localhost:1", "[::1]:1", "10.0.0.1", "coord", "a.b.svc", "Coord.example.com.:1"):
        # Node's fetch sends Sec-Fetch-Mode, so that header alone must be accepted.
        assert http("GET data/", host=host, sec_fetch_mode="cors").status == 200


def test_the_error_for_a_short_kubernetes_host_name_suggests_the_svc_suffix(http):
    assert "call coord-http.shop.svc" in http("GET data/", host="coord-http.shop:1").json["detail"]
    assert http("GET data/", host="coord-http.shop.svc:1").status == 200
    assert ".svc" not in http("GET data/", host="www.page.example").json["detail"]


def test_response_headers_stop_browsers_from_executing_or_caching_znode_data(http):
    http("PUT data/a.html", b"<script></script>", content_type="text/html")
    headers = http("GET data/a.html").headers
    assert headers["content-type"] == "application/octet-stream"
    assert (headers["x-content-type-options"], headers["cache-control"]) == ("nosniff", "no-store")
    assert "sandbox" in headers["content-security-policy"]
