//! Lists this host's libraries and locales, and checks the files that PostgreSQL's settings refer to.

use super::commands;
use super::property::{Kind, Property, Value, digest};
use super::settings::Settings;
use pgfo_system::limited;
use pgfo_system::program::{Limit, Run as _};
use rustix::fs::{Access, access};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

/// The settings that name a file or a directory.
const PATHS: [&str; 8] = [
    "ssl_cert_file",
    "ssl_key_file",
    "ssl_ca_file",
    "ssl_crl_file",
    "ssl_crl_dir",
    "ssl_dh_params_file",
    "krb_server_keyfile",
    "basic_archive.archive_directory",
];
/// The settings that hold a shell command, and whether a primary runs it.
const COMMANDS: [(&str, bool); 5] = [
    ("archive_command", true),
    ("ssl_passphrase_command", true),
    ("restore_command", false),
    ("archive_cleanup_command", false),
    ("recovery_end_command", false),
];
/// The settings that name libraries.
pub const LIBRARIES: [&str; 5] = [
    "shared_preload_libraries",
    "session_preload_libraries",
    "local_preload_libraries",
    "archive_library",
    "oauth_validator_libraries",
];
/// Where installations keep `$libdir`, relative to their programs.
const LIBRARY_DIRECTORIES: [&str; 4] = ["../lib", "../lib/postgresql", "../lib64/pgsql", "../lib/pgsql"];

/// Returns the libraries that PostgreSQL finds by name. Only a superuser can query `libdir`.
pub(super) fn libraries(settings: &Settings, bin_dir: &Path, libdir: Option<&str>) -> Vec<Property> {
    let guess =
        || LIBRARY_DIRECTORIES.iter().map(|it| bin_dir.join(it)).find(|it| it.join("plpgsql.so").exists());
    let libdir = libdir.map(PathBuf::from).or_else(guess).unwrap_or_default();
    let search = format!("$libdir:$libdir/plugins:{}", settings.running("dynamic_library_path"));
    let mut directories: Vec<String> =
        search.split(':').map(|it| it.replace("$libdir", &libdir.to_string_lossy())).collect();
    directories.sort();
    directories.dedup();
    // PostgreSQL cannot load a library from a directory that cannot be read either.
    let files =
        directories.iter().filter_map(|directory| std::fs::read_dir(directory).ok()).flatten().flatten();
    let names = files.filter_map(|file| {
        let name = file.file_name().to_str()?.strip_suffix(".so")?.to_owned();
        access(file.path(), Access::READ_OK).is_ok().then_some(name)
    });
    names.map(|name| Property::new(Kind::Library, name, Value::plain("installed"))).collect()
}

/// Returns the operating system's locales.
pub(super) fn locales() -> Vec<Property> {
    let listed = Command::new("locale").arg("-a").run_for_text(Limit::BRIEF).unwrap_or_default();
    listed
        .lines()
        .map(|name| Property::new(Kind::Locale, locale_name(name), Value::plain("installed")))
        .collect()
}

/// Returns glibc's spelling of a locale, in which `en_US.UTF-8` is `en_US.utf8`.
pub(super) fn locale_name(name: &str) -> String {
    match name.split_once('.') {
        Some((language, codeset)) => format!("{language}.{}", codeset.to_ascii_lowercase().replace('-', "")),
        None => name.to_owned(),
    }
}

/// Returns the version of the installed glibc, for a server that has no collation to report it.
pub(super) fn glibc_version() -> Option<String> {
    let version = Command::new("getconf").arg("GNU_LIBC_VERSION").run_for_text(Limit::BRIEF).ok()?;
    Some(version.strip_prefix("glibc ")?.to_owned())
}

/// Returns a property for each setting whose files are missing, and for the certificates that clients depend on.
pub(super) fn referenced(settings: &Settings, data_dir: &Path) -> Vec<Property> {
    let value_of =
        |name: &str| Some(settings.eventual(name)).filter(|it| !it.is_empty() && !settings.is_unused(name));
    let mut found = Vec::new();
    for name in PATHS {
        let Some(path) = value_of(name).map(|path| path.trim_start_matches("FILE:")) else { continue };
        let file = data_dir.join(pgfo_system::raw_text::os_string(path));
        let value = match access(&file, Access::READ_OK) {
            Ok(()) => contents(name, &file),
            Err(_) => Some(Value::identified(format!("{path} is missing or unreadable"), "missing")),
        };
        found.extend(value.map(|value| Property::new(Kind::File, name, value)));
    }
    if let Some(path) = value_of("ssl_cert_file") {
        found.extend(verified_by_clients(&data_dir.join(path)).unwrap_or_default());
    }
    for (name, on_primary) in COMMANDS {
        let lacks = commands::lacks(value_of(name).unwrap_or_default(), data_dir, name == "archive_command");
        found.extend(lacking(name, &lacks).map(|it| Property { is_harmless: !on_primary, ..it }));
    }
    // Libraries without an absolute path are compared as libraries.
    for name in LIBRARIES {
        let is_missing = |it: &&str| {
            it.starts_with('/') && !["", ".so"].iter().any(|end| Path::new(&format!("{it}{end}")).is_file())
        };
        let missing = settings.eventual(name).split(", ").filter(is_missing);
        found.extend(lacking(name, &missing.map(|path| format!("{path} is missing")).collect::<Vec<_>>()));
    }
    found
}

fn lacking(setting: &str, lacks: &[String]) -> Option<Property> {
    (!lacks.is_empty()).then(|| Property::new(Kind::File, setting, Value::plain(lacks.join(", "))))
}

/// Returns what clients can observe of a file: who issued the server's certificate, and which client certificates it accepts.
fn contents(setting: &str, path: &Path) -> Option<Value> {
    if !["ssl_cert_file", "ssl_ca_file", "ssl_crl_file"].contains(&setting) {
        return None;
    }
    let pem = match limited::read(path) {
        Ok(pem) => pem,
        Err(why) => return Some(Value::plain(format!("{} is unreadable: {why}", path.display()))),
    };
    let mut certificates: Vec<_> = CertificateDer::pem_slice_iter(&pem).flatten().collect();
    Some(match setting {
        "ssl_cert_file" => Value::plain(
            certificates.first().and_then(|it| issuer(it)).unwrap_or_else(|| "no certificate".to_owned()),
        ),
        "ssl_ca_file" => {
            certificates.sort_by(|a, b| a.as_ref().cmp(b.as_ref()));
            let digests: String = certificates.iter().map(|it| digest(it)).collect();
            Value::identified("a list of authorities", digest(digests.as_bytes()))
        }
        _ => Value::identified("a revocation list", digest(&pem)),
    })
}

/// Returns what only a client that verifies the server's certificate observes. Such a client may know each host's own name and
/// certificate, so the differences are hints. [`contents`] reports a file that has no valid certificate.
fn verified_by_clients(path: &Path) -> Option<Vec<Property>> {
    let pem = limited::read(path).ok()?;
    let der = CertificateDer::pem_slice_iter(&pem).flatten().next()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
    let hint = |name: &str, text: String| Property {
        is_harmless: true,
        ..Property::new(Kind::File, name, Value::plain(text))
    };
    let mut found = vec![hint("ssl_cert_file.names", host_names(&certificate).join(", "))];
    if certificate.issuer().as_raw() == certificate.subject().as_raw() {
        found.push(hint("ssl_cert_file.self_signed", digest(&der)));
    }
    Some(found)
}

/// Returns the names and addresses that a certificate is valid for. The common name counts only without a DNS name.
fn host_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let (mut names, mut addresses) = (Vec::new(), Vec::new());
    if let Ok(Some(extension)) = certificate.subject_alternative_name() {
        for name in &extension.value.general_names {
            match name {
                GeneralName::DNSName(name) => names.push(name.to_ascii_lowercase()),
                GeneralName::IPAddress(bytes) => {
                    let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                    let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                    addresses.extend(address.ok().map(|it| it.to_string()));
                }
                _ => {}
            }
        }
    }
    if names.is_empty() {
        let common = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        names.extend(common.map(str::to_ascii_lowercase));
    }
    names.append(&mut addresses);
    names.sort();
    names.dedup();
    names
}

/// Public authorities sign with changing intermediate certificates, so the organization identifies an issuer that has one.
fn issuer(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let issuer = certificate.issuer();
    if issuer.as_raw() == certificate.subject().as_raw() {
        return Some("self-signed".to_owned());
    }
    let organization = issuer.iter_organization().next().and_then(|name| name.as_str().ok());
    Some(format!("issued by {}", organization.map_or_else(|| issuer.to_string(), str::to_owned)))
}
