"""When the gateway warns of its certificate's expiry."""

from datetime import timedelta

import pytest

from coord.programs.gateway.certificate import Certificate
from tests.support.certificates import LATER, LONG_AGO, Authority

EXPIRING = "coord_http_certificate_expiring"


@pytest.mark.parametrize(("lifetime_days", "warned_days"), [(730, 30), (10, 2)])
def test_a_certificate_close_to_expiry_is_logged_once(tmp_path, caplog, lifetime_days, warned_days):
    began = LATER - timedelta(lifetime_days)
    certificate = Certificate(*Authority(tmp_path).sign("a", not_before=began, not_after=LATER))
    due_s = (LATER - timedelta(warned_days)).timestamp()
    certificate.check(due_s - 60)
    assert caplog.messages == []
    certificate.check(due_s + 60)
    certificate.check(due_s + 120)
    [warning] = caplog.messages
    assert f"a.pem ends at {LATER:%Y-%m-%d %H:%M} UTC" in warning


def test_the_expiry_warning_clears_only_when_the_renewed_certificate_matches_the_key(tmp_path):
    authority = Authority(tmp_path)
    path, key = authority.sign("a", not_after=LONG_AGO)
    certificate = Certificate(path, key)
    authority.sign("with another key")[0].replace(path)
    assert certificate.gauges() == {
        EXPIRING: 1,
        "coord_http_certificate_expiry_seconds": LONG_AGO.timestamp(),
    }
    authority.sign("a")
    assert certificate.gauges()[EXPIRING] == 0


@pytest.mark.parametrize("encoding", ["ascii", "utf-16"])
def test_the_expiry_check_ignores_a_key_and_an_unrelated_certificate_in_the_pem_file(
    tmp_path, encoding
):
    authority = Authority(tmp_path)
    path, key = authority.sign("a")
    expired, _key = authority.sign("b", not_after=LONG_AGO)
    path.write_text("".join(each.read_text() for each in (key, path, expired)), encoding)
    assert Certificate(path, None).gauges()[EXPIRING] == 0
