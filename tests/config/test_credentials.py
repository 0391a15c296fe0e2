"""TLS on a replica: when certificates are required, and which host and subject they name."""

import ssl
from base64 import b64decode

import pytest

from coord.server.config import credentials
from tests.support.certificates import Authority
from tests.support.pem_files import files, folder

__all__ = ["folder"]


@pytest.mark.parametrize(
    ("names", "client_auth", "mode"),
    [
        ("good good authority", "none", ssl.CERT_NONE),
        ("good good authority", "want", ssl.CERT_OPTIONAL),
        ("chain chain issuer", "need", ssl.CERT_REQUIRED),  # trusts the issuer, but not its root
        ("good good", "need", ssl.CERT_NONE),
    ],
)
def test_client_certificates_are_optional_and_replica_certificates_required(
    folder, names, client_auth, mode
):
    made = credentials.contexts(files(folder, names, client_auth))
    for context in (made.client_listener, made.peer_listener, made.peer_dialer):
        assert context.minimum_version == ssl.TLSVersion.TLSv1_2
        assert context.options & ssl.OP_NO_TICKET
    assert made.peer_dialer.check_hostname
    assert made.client_listener.verify_mode == mode
    assert made.peer_listener.verify_mode == (ssl.CERT_REQUIRED if names.count(" ") > 1 else 0)


@pytest.mark.parametrize(
    ("kind", "name", "host", "names"),
    [
        ("DNS", "a.example.org", "A.example.org.", True),
        ("DNS", "a.example.org", "b.example.org", False),
        ("DNS", "*.example.org", "a.example.org", True),
        ("DNS", "*.example.org", "a.b.example.org", False),
        ("DNS", "*.example.org", "example.org", False),
        ("DNS", "127.0.0.1", "127.0.0.2", False),
        ("IP Address", "127.0.0.1", "127.0.0.1", True),
        ("IP Address", "0:0:0:0:0:0:0:1", "::1", True),
        ("IP Address", "127.0.0.1", "localhost", False),
        ("email", "a.example.org", "a.example.org", False),
    ],
)
def test_a_certificate_names_a_host_by_its_alternative_names_alone(kind, name, host, names):
    shown = {"subject": ((("commonName", host),),), "subjectAltName": ((kind, name),)}
    assert credentials.names_host(shown, host) is names


@pytest.mark.parametrize(
    ("common_names", "alternatives", "host", "names"),
    [
        (["a.example.org"], [], "a.example.org", True),
        (["*.example.org"], [("email", "a@b")], "a.example.org", True),
        (["other", "a"], [], "a", True),
        (["a", "other"], [], "a", False),
        (["a"], [("DNS", "other")], "a", False),
        (["a"], [("IP Address", "10.0.0.1")], "a", False),
        (["*.0.0.1"], [], "10.0.0.1", False),
        ([], [], "a", False),
    ],
)
def test_on_request_the_last_common_name_counts_if_no_other_name_is_a_host(
    common_names, alternatives, host, names
):
    subject = [[("commonName", name)] for name in common_names]
    shown = {"subject": subject, "subjectAltName": alternatives}
    assert credentials.names_host(shown, host, common_name=True) is names
    assert not credentials.names_host(shown, host)


SUBJECT = b"""
MIIBLjCB4aADAgECAgEBMAUGAytlcDAMMQowCAYDVQQDDAFhMB4XDTI2MDEwMTAwMDAwMFoXDTI2MDEwMTAwMDAwMFow
YTELMAkGA1UEBhMCREUxCjAIBgNVBAoMAXoxJDAKBgNVBAsMA3FcIjAWBgNVBAMMD2EsYj1jK2Q8ZT5mO2cjaDEMMAoG
A1UELQMDAAL/MRIwEAYJKoZIhvcNAQkBFgNhQGIwKjAFBgMrZXADIQApjXob996OmdSPam9Izs/m6Grg+PlPmDHMBe1b
10XnD6MTMBEwDwYDVR0TAQH/BAUwAwEB/zAFBgMrZXADQQDqMi8NYU/hDCJdx7uG3un8okr0wZenRbapviXQk5s9mH7s
3BbyDQxvW4igsGx5WGgHwb/E3B0GglHvwWsOR0EH
"""


def test_a_subject_has_javas_name_and_that_of_earlier_releases():
    """An ACL may spell a certificate's subject as Java does, or as earlier coord releases did.

    The expected Java spelling is what Java 17's X500Principal.getName returns for this subject.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=b64decode(SUBJECT))
    (told,), (der,) = context.get_ca_certs(), context.get_ca_certs(binary_form=True)
    rest = 'OU=q\\\\\\"+CN=a\\,b\\=c\\+d\\<e\\>f\\;g\\#h,O=z,C=DE'
    zookeepers = f"1.2.840.113549.1.9.1=#1603614062,2.5.4.45=#03030002ff,{rest}"
    before = f"emailAddress=a@b,x500UniqueIdentifier=#02ff,{rest}"
    assert credentials.subjects_of(told, der) == (zookeepers, before)
    assert credentials.subjects_of({}, None) == ()


@pytest.mark.parametrize(
    ("value", "written"),
    [
        ("boss ", r"boss\ "),
        ("  a  b  ", r"\ \ a  b\ \ "),
        (" ", r"\ "),
        ("\tboss\xa0", "\tboss\xa0"),
        ("boss \n", "boss \n"),
        ("boss \r", "boss\\ \\\r"),
        ("boss\0", r"boss\00"),
    ],
)
def test_white_space_around_a_part_of_a_subject_is_part_of_its_name(tmp_path, value, written):
    """The expected names are what Java 17's X500Principal.getName returns for these subjects."""
    certificate, key = Authority(tmp_path).sign("client", person=value)
    told = credentials.contexts(credentials.CredentialFiles(certificate, key, None, "none")).shown
    [name] = credentials.subjects_of(told, ssl.PEM_cert_to_DER_cert(certificate.read_text()))
    assert name.startswith(f"CN={written},")
