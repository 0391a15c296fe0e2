"""A web page reaches nothing, and a value runs nowhere."""


def test_what_a_page_sends_is_refused(start):
    http = start(hosts={"coord.example.com"})
    assert http("PUT data/a", origin="null").problem == (403, "forbidden")
    assert http("GET data/", sec_fetch_site="same-origin").status == 403
    for host in ("page.example:4181", "localhost.example", "127.0.0.1.example.", "svc.example"):
        assert "--allow-host" in http("GET data/", host=host).json["detail"]
    for host in ("localhost:1", "[::1]:1", "10.0.0.1", "coord", "a.b.svc", "Coord.example.com.:1"):
        assert http("GET data/", host=host, sec_fetch_mode="cors").status == 200  # as Node sends


def test_the_refusal_of_a_short_kubernetes_name_gives_the_form_that_works(http):
    assert "call coord-http.shop.svc" in http("GET data/", host="coord-http.shop:1").json["detail"]
    assert http("GET data/", host="coord-http.shop.svc:1").status == 200
    assert ".svc" not in http("GET data/", host="www.page.example").json["detail"]


def test_a_value_is_inert(http):
    http("PUT data/a.html", b"<script></script>", content_type="text/html")
    headers = http("GET data/a.html").headers
    assert headers["content-type"] == "application/octet-stream"
    assert (headers["x-content-type-options"], headers["cache-control"]) == ("nosniff", "no-store")
    assert "sandbox" in headers["content-security-policy"]
