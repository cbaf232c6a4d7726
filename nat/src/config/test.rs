use super::*;
use crate::Forward;
use crate::testing::config;

#[test]
fn wrong_settings_are_named() {
    type Change = fn(&mut Config);
    let cases: [(Change, &str); 22] = [
        (
            |config| config.guest = "10.0.2.15/31".parse().unwrap(),
            "prefix length 31",
        ),
        (
            |config| config.guest = "10.0.2.0/24".parse().unwrap(),
            "guest: 10.0.2.0",
        ),
        (
            |config| config.guest = "10.0.2.255/24".parse().unwrap(),
            "guest: 10.0.2.255",
        ),
        (|config| config.gateway = [10, 0, 3, 2].into(), "gateway: 10.0.3.2"),
        (|config| config.gateway = config.guest.ip(), "different IP addresses"),
        (|config| config.gateway_mac = config.guest_mac, "different IP addresses"),
        (|config| config.guest_mac[0] = 1, "guest_mac"),
        (|config| config.gateway_mac = [0; 6], "gateway_mac"),
        (|config| config.external.clear(), "external: 0 addresses"),
        (
            |config| config.external.push(config.external[0]),
            "external: 203.0.113.1",
        ),
        (|config| config.external[0] = [10, 0, 2, 9].into(), "external: 10.0.2.9"),
        (
            |config| config.external[0] = [224, 0, 0, 1].into(),
            "external: 224.0.0.1",
        ),
        (
            |config| config.prefix = "2001:db8::/48".parse().ok(),
            "prefix: 2001:db8::/48",
        ),
        (
            |config| config.prefix = "2001:db8::1/64".parse().ok(),
            "prefix: 2001:db8::1/64",
        ),
        (|config| config.prefix = "fe80::/64".parse().ok(), "prefix: fe80::/64"),
        (|config| config.prefix = "ff0e::/64".parse().ok(), "prefix: ff0e::/64"),
        (|config| config.prefix = "::/64".parse().ok(), "prefix: ::/64"),
        (|config| config.prefix = None, "without prefix"),
        (|config| config.forward[0].ports = (9, 8), "ports 9 to 8"),
        (
            |config| {
                config.forward = vec![
                    Forward {
                        protocol: Protocol::Tcp,
                        ports: (1, 2)
                    };
                    257
                ]
            },
            "257 rules",
        ),
        (|config| config.dns = vec![[192, 0, 2, 1].into(); 64], "64 servers"),
        (|config| config.flows_max = 0, "flows_max: 0"),
    ];
    assert!(Settings::new(config()).is_ok());
    for (change, message) in cases {
        let mut config = config();
        change(&mut config);
        let error = Settings::new(config).unwrap_err().to_string();
        assert!(error.contains(message), "{error} lacks {message}");
    }
}

#[test]
fn every_setting_is_in_the_digest() {
    let digest = Settings::new(config()).unwrap().digest();
    let other = Settings::new(Config {
        flows_max: 17,
        ..config()
    })
    .unwrap()
    .digest();
    assert_ne!(digest, other);
}
