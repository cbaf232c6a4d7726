//! What libpq takes from outside a connection string: a service file, `PG*` variables, `~/.postgresql`, and a password file.

use std::env;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use nix::unistd::{Uid, User};
use quorate_host::text;

use super::parameters::Parameters;
use super::url::UrlError;

/// Where Debian's server has its socket.
pub(super) const SOCKET_DIRECTORY: &str = "/var/run/postgresql";

/// Keywords whose variable is `PG` and their capitals without underscores, and the others.
const REGULAR: &str = "channel_binding host hostaddr options passfile password port service sslcert sslcrl sslkey sslmode sslnegotiation \
                       sslrootcert target_session_attrs user";
const IRREGULAR: [(&str, &str); 3] = [
    ("dbname", "PGDATABASE"),
    ("application_name", "PGAPPNAME"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
];

fn in_home(name: &str) -> Option<PathBuf> {
    env::home_dir().map(|home| home.join(name)).filter(|file| file.exists())
}

/// Fills in what `given` leaves open.
pub(super) fn complete(mut given: Parameters) -> Result<Parameters, UrlError> {
    let regular = REGULAR
        .split(' ')
        .map(|name| (name, format!("PG{}", name.replace('_', "").to_uppercase())));
    let mut variables = Parameters::default();
    for (name, variable) in regular.chain(IRREGULAR.map(|(name, variable)| (name, variable.to_owned()))) {
        variables.set(name, &env::var(variable).unwrap_or_default())?;
    }
    if let Some(name) = given.values.remove("service").or(variables.values.remove("service")) {
        given = given.or(service(&name)?);
    }
    let (all, mut files) = (given.or(variables), Parameters::default());
    // Without sslmode, files would turn TLS on for a database on this host.
    if !matches!(all.get("sslmode"), "" | "disable") {
        for (name, file) in [
            ("sslrootcert", "root.crt"),
            ("sslcert", "postgresql.crt"),
            ("sslkey", "postgresql.key"),
        ] {
            files.set(
                name,
                &in_home(&format!(".postgresql/{file}"))
                    .unwrap_or_default()
                    .to_string_lossy(),
            )?;
        }
    }
    Ok(all.or(files))
}

fn service(name: &str) -> Result<Parameters, UrlError> {
    let own = env::var_os("PGSERVICEFILE")
        .map(PathBuf::from)
        .or_else(|| in_home(".pg_service.conf"));
    let directory = env::var_os("PGSYSCONFDIR").unwrap_or_else(|| "/etc/postgresql-common".into());
    let shared = Some(Path::new(&directory).join("pg_service.conf")).filter(|file| file.exists());
    for file in own.into_iter().chain(shared) {
        let unreadable = |error: std::io::Error| UrlError::UnreadableServices {
            file: file.clone(),
            why: error.to_string(),
        };
        let wrong = |error| UrlError::InService {
            file: file.clone(),
            error: Box::new(error),
        };
        let (text, headline) = (text::read(&file).map_err(unreadable)?, format!("[{name}]"));
        let mut lines = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        if lines.any(|line| line == headline) {
            let mut parameters = Parameters::default();
            for line in lines.take_while(|line| !line.starts_with('[')) {
                let (name, value) = line
                    .split_once('=')
                    .ok_or_else(|| UrlError::ServiceLine(file.clone()))?;
                parameters.set(name.trim(), value.trim()).map_err(wrong)?;
            }
            return Ok(parameters);
        }
    }
    Err(UrlError::NoService(name.to_owned()))
}

/// The user who logs in.
pub(super) fn user(parameters: &Parameters) -> String {
    let own = || Some(User::from_uid(Uid::effective()).ok()??.name);
    parameters.values.get("user").cloned().or_else(own).unwrap_or_default()
}

/// The password for each host: the one that is given, or that of the password file.
pub(super) fn passwords(parameters: &Parameters) -> Result<Vec<Option<Vec<u8>>>, UrlError> {
    let hosts = parameters.get("host").split(',');
    let named = parameters.values.get("passfile").map(PathBuf::from);
    let Some(file) = named
        .clone()
        .or_else(|| in_home(".pgpass"))
        .filter(|_| parameters.password.is_none())
    else {
        return Ok(hosts.map(|_| parameters.password.clone()).collect());
    };
    let text = match file.metadata().is_ok_and(|it| it.permissions().mode() & 0o007 != 0) {
        true => Err(UrlError::PublicPasswords(file)),
        false => text::read(&file).map_err(|error| UrlError::UnreadablePasswords {
            file,
            why: error.to_string(),
        }),
    };
    // The login may need no password.
    let text = if named.is_some() {
        text?
    } else {
        text.inspect_err(|why| tracing::warn!("{why}")).unwrap_or_default()
    };
    let user = user(parameters);
    let database = parameters.values.get("dbname").unwrap_or(&user);
    let look_up = |(host, port): (&str, &str)| {
        let host = if ["", SOCKET_DIRECTORY].contains(&host) {
            "localhost"
        } else {
            host
        };
        let wanted = [host, if port.is_empty() { "5432" } else { port }, database, &user];
        let fits = |fields: &Vec<String>| {
            fields.len() > 4 && fields.iter().zip(wanted).all(|(it, wanted)| it == "*" || it == wanted)
        };
        Some(text.lines().map(fields).find(fits)?.swap_remove(4).into_bytes())
    };
    Ok(hosts
        .zip(parameters.get("port").split(',').cycle())
        .map(look_up)
        .collect())
}

/// Splits a line of a password file.
fn fields(line: &str) -> Vec<String> {
    let (mut fields, mut field, mut characters) = (Vec::new(), String::new(), line.chars());
    while let Some(character) = characters.next() {
        match character {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(characters.next().unwrap_or('\\')),
            other => field.push(other),
        }
    }
    fields.push(field);
    fields
}
