//! `leasehold generate`: cluster keys, secrets, certificates for development, and man pages.

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use leasehold_cli::args::{all, group, option, positional, switch, value};
use leasehold_cli::{Failure, complain, output};
use leasehold_http::Tls;
use leasehold_node::ClusterKeys;
use leasehold_util::{durable, file, secret};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use std::collections::HashSet;
use std::io;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const AFTER: &str = "\
Examples:
  leasehold generate cluster-key cluster.key
  leasehold generate credential admin.secret
  leasehold generate certificates tls --host locks.internal --host 10.0.0.1";

const CERTIFICATES: &str = "\
DIR gets the authority (ca.pem, ca.key) and the nodes' certificate (node.pem, node.key), which is
valid for a year and for localhost too. A later run keeps the authority. It renews the nodes'
certificate, or with --client makes only that of a client. A renewal keeps the names in node.pem,
and --host adds to them. To drop a name, remove node.pem first.

Example:
  leasehold generate certificates tls --host locks.internal";

const DAY: Duration = Duration::from_secs(86_400);

pub(crate) fn command() -> Command {
    let file = Arg::new("file")
        .value_name("FILE")
        .value_parser(value_parser!(PathBuf))
        .help("A new file that only you can read [default: standard output]");
    let dir = positional("dir", "DIR", "Where the files go").value_parser(value_parser!(PathBuf));
    let certificates = Command::new("certificates")
        .about("Make an authority and certificates for development")
        .after_help(CERTIFICATES)
        .arg(&dir)
        .arg(
            option("host", "NAME", "A name or an IP address of a node; may be given several times")
                .action(ArgAction::Append)
                .value_delimiter(','),
        )
        .arg(
            option("client", "NAME", "Make client-NAME.pem and client-NAME.key instead")
                .conflicts_with("host"),
        );
    let replace = switch("replace", "Replace FILE if it exists, and keep its owner and mode");
    group("generate", "Make a cluster key, a secret, certificates or man pages, without a server")
        .after_help(AFTER)
        .subcommand(
            Command::new("cluster-key").about("Make a key for --cluster-key-file").arg(&file),
        )
        .subcommand(
            Command::new("credential")
                .about("Make a secret for --admin-credential-file or --secret-file")
                .arg(file)
                .arg(replace.requires("file")),
        )
        .subcommand(certificates)
        .subcommand(Command::new("man").about("Write a man page for each command").arg(dir))
}

/// Runs `leasehold generate`. `whole` is the program's command line, for the man pages.
pub fn run(given: &ArgMatches, whole: Command) -> Result<(), Failure> {
    let (text, given) = match given.subcommand() {
        Some(("cluster-key", given)) => (ClusterKeys::generate(), given),
        Some(("credential", given)) => (secret::new_bearer(), given),
        Some(("man", given)) => return man_pages(whole, &value::<PathBuf>(given, "dir")),
        Some((_, given)) => return certificates(given),
        None => {
            return Err(Failure::Usage("cluster-key, credential, certificates or man?".to_owned()));
        }
    };
    let Some(path) = given.get_one::<PathBuf>("file").filter(|path| *path != "-") else {
        return output::line(&text);
    };
    // A cluster key has no such flag: replacing it in one step would cut the node off.
    let may_replace = given.try_get_one::<bool>("replace").ok().flatten().copied();
    if may_replace == Some(true) && path.is_file() {
        return replace_secret(path, &text).map_err(|error| failed(path, error));
    }
    let hint = if may_replace == Some(false) { " without --replace" } else { "" };
    file::create_private(path, &text).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            Failure::Usage(file::wrong(path, format!("it exists, and is not replaced{hint}")))
        }
        _ => failed(path, error),
    })
}

/// Keeps the owner and the mode, so that the node can read a file that root has replaced.
fn replace_secret(path: &Path, text: &str) -> io::Result<()> {
    let path = path.canonicalize()?;
    let old = path.metadata()?;
    let temporary = temporary_for(&path);
    file::create_private(&temporary, text)?;
    chown(&temporary, Some(old.uid()), Some(old.gid()))
        .and_then(|()| std::fs::set_permissions(&temporary, old.permissions()))
        .and_then(|()| durable::rename(&temporary, &path))
        .inspect_err(|_| drop(std::fs::remove_file(&temporary)))
}

fn man_pages(whole: Command, dir: &Path) -> Result<(), Failure> {
    let made = std::fs::create_dir_all(dir);
    made.and_then(|()| clap_mangen::generate_to(whole, dir)).map_err(|error| failed(dir, error))
}

fn certificates(given: &ArgMatches) -> Result<(), Failure> {
    let (dir, client) = (value::<PathBuf>(given, "dir"), given.get_one::<String>("client"));
    let names = match client {
        Some(name) => vec![name.clone()],
        None => node_names(all(given, "host"), &dir.join("node.pem"))?,
    };
    if let Some(name) = names.iter().find(|name| {
        rustls::pki_types::ServerName::try_from(name.trim_start_matches("*.")).is_err()
    }) {
        return Err(Failure::Usage(format!(
            "{name:?} is neither a host name nor an IP address: leave out a scheme and a port"
        )));
    }
    std::fs::create_dir_all(&dir).map_err(|error| failed(&dir, error))?;
    let issuer = authority(&dir)?;
    let mut params = parameters(
        &names[0],
        365 * DAY,
        CertificateParams::new(names.clone()).map_err(|error| failed(&dir, error))?,
    );
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![if client.is_some() { ClientAuth } else { ServerAuth }];
    params.is_ca = IsCa::ExplicitNoCa;
    let key = KeyPair::generate().map_err(|error| failed(&dir, error))?;
    let certificate = params.signed_by(&key, &issuer).map_err(|error| failed(&dir, error))?;
    let stem = client.map_or_else(|| "node".to_owned(), |name| format!("client-{name}"));
    let [pem, key_file] = ["pem", "key"].map(|end| dir.join(format!("{stem}.{end}")));
    replace(&key_file, &key.serialize_pem(), true)?;
    replace(&pem, &certificate.pem(), false)?;
    let (ca, pem, key) = (dir.join("ca.pem"), pem.display(), key_file.display());
    complain(&match client {
        Some(name) => format!(
            "the client takes --client-cert {pem} --client-key {key}; its --certificate-name is {name}"
        ),
        None => format!(
            "nodes take --tls-cert {pem} --tls-key {key}, and clients --server-ca {}; the names are {}",
            ca.display(),
            names.join(", ")
        ),
    });
    Ok(())
}

/// Clients may use any name of the `previous` certificate, so the new one has them all.
fn node_names(mut names: Vec<String>, previous: &Path) -> Result<Vec<String>, Failure> {
    if previous.exists() {
        let cure = "Its names cannot be kept: remove it, and give each name with --host";
        let kept = Tls::host_names(previous);
        names.extend(kept.map_err(|why| Failure::Usage(format!("{why}. {cure}")))?);
    }
    names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    let mut seen = HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
    Ok(names)
}

/// The authority's name follows from its key, so the key is all that a later run needs.
fn authority(dir: &Path) -> Result<Issuer<'static, KeyPair>, Failure> {
    let (pem, key_file) = (dir.join("ca.pem"), dir.join("ca.key"));
    let key = match pem.exists() || key_file.exists() {
        true => KeyPair::from_pem(&file::text(&key_file).map_err(Failure::Usage)?),
        false => KeyPair::generate(),
    };
    let key = key.map_err(|error| failed(&key_file, error))?;
    let name = format!(
        "Leasehold development authority {}",
        secret::to_hex(&secret::sha256(key.public_key_raw())[..4])
    );
    let mut params = parameters(&name, 3_650 * DAY, CertificateParams::default());
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    if !key_file.exists() {
        replace(&key_file, &key.serialize_pem(), true)?;
    }
    if !pem.exists() {
        replace(
            &pem,
            &params.self_signed(&key).map_err(|error| failed(&pem, error))?.pem(),
            false,
        )?;
    }
    let certificate = leasehold_util::pem::certificates(&pem).map_err(Failure::Usage)?.remove(0);
    if !certificate.windows(name.len()).any(|part| part == name.as_bytes()) {
        return Err(Failure::Usage(file::wrong(
            &pem,
            "this command did not make it: choose another directory",
        )));
    }
    Ok(Issuer::new(params, key))
}

fn parameters(name: &str, life: Duration, mut params: CertificateParams) -> CertificateParams {
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("{name:.64}"));
    // From yesterday on, for clocks that are behind.
    (params.not_before, params.not_after) =
        ((SystemTime::now() - DAY).into(), (SystemTime::now() + life).into());
    // Python 3.13 refuses a certificate without it.
    params.use_authority_key_identifier_extension = true;
    params
}

/// A node that follows the file never sees half of it.
fn replace(path: &Path, text: &str, is_private: bool) -> Result<(), Failure> {
    let temporary = temporary_for(path);
    let written = match is_private {
        true => {
            file::create_private(&temporary, text).and_then(|()| durable::rename(&temporary, path))
        }
        false => durable::write_line(path, &temporary, text.trim_end()),
    };
    written.map_err(|error| failed(path, error))
}

fn temporary_for(path: &Path) -> PathBuf {
    path.with_added_extension(format!("{}.new", std::process::id()))
}

fn failed(path: &Path, error: impl std::fmt::Display) -> Failure {
    Failure::Local(file::wrong(path, error))
}
