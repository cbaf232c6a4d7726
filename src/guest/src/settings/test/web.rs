use super::*;

#[test]
fn every_node_has_a_url_of_its_own() {
    let with = |lines: &str| {
        cluster(&format!(
            "{CLUSTER}[web]\ncertificate = \"/c\"\nkey_file = \"/k\"\n{lines}"
        ))
    };
    let read = with("port = 9000\nnode.b = { listen = \"[::]:1\", url = \"https://B.example.org/\" }").unwrap();
    let printed = toml::to_string(&read).unwrap();
    let table = &printed[printed.find("[web]").unwrap()..];
    assert_eq!(cluster(&format!("{CLUSTER}{table}")).unwrap().web, read.web);
    let urls: Vec<String> = read.web.unwrap().urls().into_values().collect();
    assert_eq!(urls, ["https://192.0.2.1:9000", "https://b.example.org"]);
    for (lines, wanted) in [
        ("node.c = {}", "is not a node"),
        ("node.a.listen = \"0.0.0.0:1\"", "how to reach node a"),
        ("node.b.url = \"https://192.0.2.1:8443\"", "how to reach node b"),
        ("revoked = [\"bob\"]", "not the id of a token"),
    ] {
        let error = with(lines).unwrap_err().to_string();
        assert!(error.contains(wanted), "{error}");
    }
}
