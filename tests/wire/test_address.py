"""Parsing `host:port` addresses, and the error messages for malformed ones."""

import pytest

from coord.base.wire.address import Address, certified_name


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("10.0.0.1:2888", "10.0.0.1", 2888),
        ("127.1:2888", "127.1", 2888),
        ("0:2888", "0", 2888),
        ("fd00::1:2888", "fd00::1", 2888),
        ("[::1]:2888", "::1", 2888),
        ("[fe80::1%eth0]:2888", "fe80::1%eth0", 2888),
        ("[10.0.0.1]:2888", "10.0.0.1", 2888),
        ("zk-0.zk.default.svc.cluster.local.:1", "zk-0.zk.default.svc.cluster.local.", 1),
        ("compose_zk_1:65535", "compose_zk_1", 65535),
        ("bücher.example:2888", "bücher.example", 2888),
    ],
)
def test_a_host_and_a_port_are_read_and_written_alike(text, host, port):
    address = Address.parse(text)
    assert address == Address(host, port)
    assert Address.parse(str(address)) == address


@pytest.mark.parametrize("text", ["host", "host:", "[::1]", "[::1]:"])
def test_a_port_may_be_left_out_where_one_is_known(text):
    assert Address.parse(text, 2181).port == 2181
    with pytest.raises(ValueError, match='write "host:port"'):
        Address.parse(text)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (2888, 'write "host:port"'),
        ("", "host"),
        (":2888", "the host is missing"),
        ("10.0.0.1.:2888", "'10.0.0.1.' is not an IPv4 address"),
        ("10.0.0:2888", "'10.0.0' is not an IPv4 address"),
        ("10.0.0.256:2888", "'10.0.0.256' is not an IPv4 address"),
        ("10.0.0.1 :2888", "' ' is not allowed in a host name"),
        ("10.0.0.1: 2888", "' 2888' is not a port"),
        ("\uff110.0.0.1:2888", "'\uff11' is not allowed"),
        ("10.0.0.1:\uff128888", "8888' is not a port"),
        ("zk\u20131:2888", "'\u2013' is not allowed"),
        ("http://10.0.0.1:2888", 'without "http://"'),
        ("10.0.0.1,10.0.0.2:2888", "',' is not allowed"),
        ("10.0.0.1:2888:3888", "with only one colon"),
        ("::1", "an IPv6 address needs brackets"),
        ("[::1:2888", 'address]:port"'),
        ("[::1]2888", 'address]:port"'),
        ("[1::2::3]:2888", "'1::2::3' is not an IPv6 address"),
        ("host:0", "'0' is not a port"),
        ("host:65536", "'65536' is not a port"),
        ("host:-1", "'-1' is not a port"),
        ("host:" + "9" * 5000, r"9\.\.\.' is not a port"),
        ("a..b:2888", "1 to 63 characters"),
        ("a" * 64 + ":2888", "1 to 63 characters"),
        ("a." * 130 + "a:2888", "at most 253 characters"),
    ],
)
def test_a_malformed_address_is_refused_in_a_line_that_names_it(text, cause):
    for port in (None, 2181):
        with pytest.raises(ValueError, match=cause) as caught:
            Address.parse(text, port)
        assert type(caught.value) is ValueError
        assert str(caught.value).isprintable()
        assert len(str(caught.value)) < 300


@pytest.mark.parametrize(
    ("host", "is_wildcard"),
    [("0.0.0.0", True), ("::", True), ("0:0::0", True), ("::1", False), ("host", False)],
)
def test_a_wildcard_is_known_however_it_is_written(host, is_wildcard):
    assert Address(host, 1).is_wildcard == is_wildcard


@pytest.mark.parametrize(
    ("host", "name"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("fe80::1%eth0", "fe80::1"),
        ("zk.example.", "zk.example"),
        ("bücher.example", "xn--bcher-kva.example"),
    ],
)
def test_the_name_for_certificates_omits_the_interface_of_an_address(host, name):
    assert certified_name(host) == name
