use super::labels::{self, ProxyProtocol};
use super::{TaskIngress, TaskPortNumber};

#[test]
fn labels_give_each_host_each_path() {
    let labels = [
        ("HAPROXY_GROUP", "external"),
        ("HAPROXY_0_PORT", "10000"),
        ("HAPROXY_1_VHOST", "Shop.example.com., *.example.org"),
        ("HAPROXY_1_PATH", "/ /api/v1/"),
    ];
    let [Ok(backend)] = &labels::read(labels)[..] else { panic!("one backend") };
    assert_eq!(backend.port, labels::BackendPort::Index(1));
    let routes: Vec<String> = backend.routes().map(|(host, path)| format!("{host}{path}")).collect();
    assert_eq!(
        routes,
        ["shop.example.com", "shop.example.com/api/v1", "*.example.org", "*.example.org/api/v1"]
    );
}

#[test]
fn a_wrong_value_names_its_label() {
    for (label, value) in [
        ("VHOST", "https://shop.example.com"),
        ("VHOST", "a.*.example.com"),
        ("VHOST", "a..b"),
        ("VHOST", "<script>"),
        ("PATH", "api"),
        ("PATH", "/a/../b"),
        ("PATH", "//"),
        ("PATH", "/a%2Fb"),
        ("BACKEND_PORT", "0"),
        ("BACKEND_PROTOCOL", "h3"),
        ("REDIRECT_TO_HTTPS", "yes"),
        ("PROXY_PROTOCOL", "v2"),
    ] {
        let label = labels::name(0, label);
        let read = labels::read([("HAPROXY_0_VHOST", "a.example"), (label.as_str(), value)]);
        assert!(matches!(&read[..], [Err(error)] if error.label == label), "{label}={value}: {read:?}");
    }
}

#[test]
fn a_numbered_port_belongs_to_the_network_of_the_task() {
    let labels = [
        ("HAPROXY_0_VHOST", "a.example"),
        ("HAPROXY_0_BACKEND_PORT", "80"),
        ("HAPROXY_1_PROXY_PROTOCOL", "v2"),
        ("HAPROXY_1_BACKEND_PORT", "25"),
        ("HAPROXY_2_VHOST", "without-port.example"),
    ];
    for has_own_network in [true, false] {
        let task = TaskIngress::of(labels, &[], has_own_network);
        let ports: Vec<_> = task.routes.iter().map(|route| route.port).collect();
        assert_eq!(ports, [TaskPortNumber { number: 80, is_host_port: !has_own_network }]);
        assert_eq!(task.proxy_protocol_of(25, !has_own_network), Some(ProxyProtocol::V2));
        assert_eq!(task.proxy_protocol_of(80, !has_own_network), None);
    }
}

#[test]
fn headers_of_the_proxy_protocol_have_one_address_family() {
    let header = |version: ProxyProtocol, client: &str, local: &str| {
        version.header(client.parse().expect("an address"), local.parse().expect("an address"))
    };
    let mapped = header(ProxyProtocol::V1, "[::ffff:192.0.2.1]:4000", "192.0.2.2:25");
    assert_eq!(mapped, b"PROXY TCP4 192.0.2.1 192.0.2.2 4000 25\r\n");
    assert_eq!(
        header(ProxyProtocol::V1, "[2001:db8::1]:1", "[::1]:2"),
        b"PROXY TCP6 2001:db8::1 ::1 1 2\r\n"
    );
    let binary = header(ProxyProtocol::V2, "192.0.2.1:258", "192.0.2.2:25");
    assert_eq!(binary[..12], *b"\r\n\r\n\0\r\nQUIT\n");
    assert_eq!(binary[12..], [0x21, 0x11, 0, 12, 192, 0, 2, 1, 192, 0, 2, 2, 1, 2, 0, 25]);
    let mixed = header(ProxyProtocol::V2, "[2001:db8::1]:1", "192.0.2.2:25");
    assert_eq!((&mixed[13..16], mixed.len()), (&[0x21, 0, 36][..], 52));
}
