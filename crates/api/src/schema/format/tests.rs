//! Each verdict is that of `strfmt`.

use super::*;

/// A format, then values that have it and values that do not, each separated by `|`.
const CASES: [(&str, &str, &str); 22] = [
    ("duration", "1d|0|1h30m|-1.5s|3 weeks|22 ns|P1D", "|1|d|1y"),
    (
        "uri",
        "/p|https://a/b?c|mailto:a@b|*|http://[::1%25en0]:80|db://a:1,b:2",
        "|a/b|https://a^b|http://a b|/%zz|http://[::1|http://a:b",
    ),
    ("email", "a@b|A B <a@b.c>|\"a b\"@c|a@[1.2.3.4]|a@b (c)|g: a@b;", "|a|a@|a..b@c|a@b, c@d|a b@c"),
    ("hostname", "a|a-b|Example.COM|a-b.c-d.io|bücher.de", "|ab-c|a.b|a.io.|1.2.3.4|a_b.io|-a.io"),
    ("ipv4", "1.2.3.4|01.2.3.004|::ffff:1.2.3.4", "|1.2.3|1.2.3.256|::1|+1.2.3.4"),
    ("ipv6", "::1|::ffff:1.2.3.4", "1.2.3.4|::1%en0"),
    ("cidr", "10.0.0.1/8|010.0.0.0/08|::/128", "10.0.0.0|10.0.0.0/33|::/129"),
    (
        "mac",
        "00:00:5e:00:53:01|00-00-5e-00-53-01-02-03|0000.5e00.5301|00005e005301",
        "|00:00-5e:00:53:01|00:00:5e",
    ),
    (
        "uuid",
        "A8098C1A-F86E-11DA-BD1A-00112444BE1E|a8098c1af86e11dabd1a00112444be1e",
        "a-8098c1af86e11dabd1a00112444be1e",
    ),
    ("uuid3", "bcd02e22-68f0-3046-a512-327cca9def8f", "a8098c1a-f86e-11da-bd1a-00112444be1e"),
    ("uuid4", "025b0d74-00a2-4048-bf57-227c5111bb34", "025b0d74-00a2-4048-cf57-227c5111bb34"),
    ("isbn", "0-306-40615-2|978-0-306-40615-7|080442957X", "0-306-40615-3|978-0-306-40615-8"),
    ("creditcard", "4111-1111-1111-1111|378282246310005", "4111-1111-1111-1112|0000000000000000"),
    ("ssn", "111-22-3333|111 22 3333", "111223333"),
    ("hexcolor", "#fff|A0B1C2", "#ffff|#ggg"),
    ("rgbcolor", "rgb(0, 10,255)", "rgb(0,0,256)|rgb(00,0,0)|rgb(0,0)"),
    ("bsonobjectid", "507f1f77bcf86cd799439011", "507f"),
    ("byte", "YQ==|YR==|YWJj", "|YQ|====|YW-j"),
    ("date", "2024-02-29", "2023-02-29|20240229|2024-2-9"),
    (
        "date-time",
        "2024-01-02T03:04:05Z|2024-01-02t03:04:05.678+01:00",
        "2024-01-02 03:04:05Z|2024-01-02T03:04Z|2024-01-02T03:04:05|2024-01-02T03:04:60Z|2024-01-02T03:04:05+01",
    ),
    ("k8s-short-name", "a-1", "A|a.b|a-"),
    ("k8s-long-name", "a.b-1", "a..b|A"),
];

#[test]
fn formats_take_what_upstream_takes() {
    for (format, valid, invalid) in CASES {
        for (values, expected) in [(valid, true), (invalid, false)] {
            for value in values.split('|') {
                assert_eq!(fits(format, value), expected, "{format}: {value:?}");
            }
        }
    }
    assert!(fits("colour", "") && !is_known("colour"));
}

#[test]
fn durations_add_up_their_amounts() {
    assert_eq!(parse_duration("1w 2 days 3hr"), Some(SignedDuration::from_hours(9 * 24 + 3)));
}
