//! `init`: creates everything that new nodes and their first client need, in the current directory.
//!
//! The shared files are those that `secret`, `token create` and `certs create` make, so those
//! commands maintain them afterwards. Each node's folder has copies of only what that node needs.
//! No file is ever replaced.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use clap::Args;
use peerage_core::api::Role;
use peerage_core::config::Config;

use super::certs::{self, CERTIFICATE, Subject, parse_subject};
use super::secret::{self, create_private, print};
use super::token;
use crate::cli::failure::Failure;
use crate::cli::host;
use crate::cli::settings::text_file;
use crate::tools::output_file::{self, Replace};

const SECRET: &str = "cluster.secret";
const TOKENS: &str = "tokens";
const ADMIN_TOKEN: &str = "admin.token";
const CLIENT_VARIABLES: &str = "client.env";
/// The seeds of the first run. Later nodes get the same, so that they join its cluster.
const SEEDS: &str = "seeds";
/// What the first run creates besides the folders of the nodes.
const SHARED: [&str; 6] = [SECRET, TOKENS, ADMIN_TOKEN, CLIENT_VARIABLES, SEEDS, certs::FOLDER];

/// Arguments of `init`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Run it in an empty directory. Each node gets a folder NAME with its settings, the cluster secret,
the tokens file, and its own certificate and key. Copy only that folder to the node's machine, and
start the node beside it. A client needs client.env, admin.token and certs/ca.crt. Keep the
directory private; `peerage token` and `peerage certs` work on its files.

A later run in the same directory makes folders for nodes that join the same cluster.

Examples:
  peerage init n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3
  peerage serve --config n1/peerage.toml            on 10.0.0.1
  . ./client.env && peerage status
  peerage init n4=db4.example                       one more node")]
pub(crate) struct Init {
    /// Nodes, each with the address or host name at which it is reached, and any further ones for
    /// its certificate
    #[arg(value_name = "NAME=HOST[,...]", required = true, value_parser = parse_node)]
    nodes: Vec<NewNode>,
}

#[derive(Clone, Debug)]
struct NewNode {
    subject: Subject,
    host: String,
}

impl Init {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let is_first_run = !Path::new(SEEDS).exists();
        self.check(is_first_run)?;
        certs::create(&self.nodes.iter().map(|node| node.subject.clone()).collect::<Vec<_>>())?;
        if is_first_run {
            self.create_shared_files()?;
        }
        let seeds = read_file(Path::new(SEEDS))?;
        for NewNode { subject: Subject { name, .. }, host } in &self.nodes {
            create_folder(name, host, &seeds)?;
            print(&format!(
                "copy {name} to {host}, and run there: peerage serve --config {name}/peerage.toml\n"
            ))?;
        }
        print(&format!("to connect from here, run: . ./{CLIENT_VARIABLES}\n"))
    }

    /// Refuses all that can be foreseen, before anything is written.
    fn check(&self, is_first_run: bool) -> Result<(), Failure> {
        let refuse = |why: String| Err(Failure::Usage(format!("{why}; nothing was written")));
        let exists = |name: &str| Path::new(name).symlink_metadata().is_ok();
        if is_first_run && let Some(name) = SHARED.into_iter().find(|name| exists(name)) {
            return refuse(format!("{name} exists, so run `peerage init` in an empty directory"));
        }
        let ca_key = format!("{}/ca.key", certs::FOLDER);
        if !is_first_run && let Some(name) = [SECRET, TOKENS, &ca_key].iter().find(|it| !exists(it))
        {
            return refuse(format!("a new node of this cluster needs {name}, which is missing"));
        }
        for (index, NewNode { subject: Subject { name, .. }, host }) in
            self.nodes.iter().enumerate()
        {
            let certificate = format!("{}/{name}.crt", certs::FOLDER);
            if let Some(file) = [name, &certificate].into_iter().find(|file| exists(file)) {
                return refuse(format!("{file} exists, so name only new nodes"));
            }
            if self.nodes[..index].iter().any(|earlier| earlier.host == *host) {
                return refuse(format!(
                    "two nodes have the host {host}; on one machine, use 127.0.0.1, 127.0.0.2 and \
                     so on"
                ));
            }
        }
        Ok(())
    }

    fn create_shared_files(&self) -> Result<(), Failure> {
        create_private(Path::new(SECRET), &secret::new_line()?)?;
        let token = token::create_unlimited("admin", Role::Admin, Path::new(TOKENS))?;
        create_private(Path::new(ADMIN_TOKEN), &format!("{token}\n"))?;
        create_private(Path::new(CLIENT_VARIABLES), &self.client_variables()?)?;
        let seeds: String = self.nodes.iter().flat_map(|node| [node.host.as_str(), "\n"]).collect();
        // Last, because it shows that the other files are complete.
        create_private(Path::new(SEEDS), &seeds)
    }

    /// A shell script that names the files beside it, wherever it is loaded from.
    fn client_variables(&self) -> Result<String, Failure> {
        let path = std::path::absolute(CLIENT_VARIABLES)
            .map_err(|error| Failure::Failed(format!("cannot find this directory: {error}")))?;
        let path = path.to_string_lossy().replace('\'', r"'\''");
        let addresses = self.nodes.iter().map(NewNode::client_address).collect::<Vec<_>>();
        Ok(format!(
            r#"# If you move this file, correct its path below. Bash and zsh do not need that.
peerage_env=${{BASH_SOURCE:-${{ZSH_VERSION:+$0}}}}
[ -n "$peerage_env" ] || peerage_env='{path}'
case $peerage_env in /*) ;; *) peerage_env=$PWD/${{peerage_env#./}} ;; esac
export PEERAGE_ADDR='{}'
export PEERAGE_TOKEN_FILE="${{peerage_env%/*}}/{ADMIN_TOKEN}"
export PEERAGE_TLS_CA_FILE="${{peerage_env%/*}}/{}/ca.crt"
unset peerage_env
"#,
            addresses.join(","),
            certs::FOLDER
        ))
    }
}

impl NewNode {
    fn client_address(&self) -> String {
        let port = Config::default().port;
        match self.host.parse::<IpAddr>() {
            Ok(ip) => SocketAddr::new(ip, port).to_string(),
            Err(_) => format!("{}:{port}", self.host),
        }
    }
}

fn read_file(path: &Path) -> Result<String, Failure> {
    text_file::read(path, text_file::BYTES_MAX)
        .map_err(|error| Failure::Failed(format!("cannot read {}: {error}", path.display())))
}

fn create_folder(name: &str, host: &str, seeds: &str) -> Result<(), Failure> {
    let (system, folder, certs) = (host::system(), Path::new(name), Path::new(certs::FOLDER));
    output_file::create_folder(&system, folder)?;
    let key = format!("{name}.key");
    for (from, to) in
        [(Path::new(SECRET), SECRET), (Path::new(TOKENS), TOKENS), (&certs.join(&key), &key)]
    {
        create_private(&folder.join(to), &read_file(from)?)?;
    }
    for file in [&format!("{name}.crt"), "ca.crt"] {
        let (path, pem) = (folder.join(file), read_file(&certs.join(file))?);
        output_file::write(&system, &path, &CERTIFICATE, Replace::Nothing, pem.as_bytes())?;
    }
    create_private(&folder.join("peerage.toml"), &settings(name, host, seeds))
}

fn settings(name: &str, host: &str, seeds: &str) -> String {
    let addresses = if host == "localhost" {
        String::from("host = \"127.0.0.1\"")
    } else if host.parse::<IpAddr>().is_ok() {
        format!("host = \"{host}\"")
    } else {
        format!("host = \"0.0.0.0\"\nadvertise_host = \"{host}\"")
    };
    let seeds: serde_json::Value = seeds.split_whitespace().collect();
    format!(
        r#"# Relative paths start from the node's working directory.
node_id = "{name}"
{addresses}
seeds = {seeds}
data_dir = "{name}/data"
cluster_secret_file = "{name}/{SECRET}"
tokens_file = "{name}/{TOKENS}"
tls_cert_file = "{name}/{name}.crt"
tls_key_file = "{name}/{name}.key"
tls_ca_file = "{name}/ca.crt"
"#
    )
}

fn parse_node(text: &str) -> Result<NewNode, String> {
    let subject = parse_subject(text)?;
    let name = subject.name.as_str();
    if SHARED.contains(&name) || name.starts_with('.') {
        return Err(format!("{name} cannot be the folder of a node; choose another name"));
    }
    let is_specific = |host: &String| {
        !host.starts_with('*') && !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    };
    let host = subject.first_host.clone().filter(is_specific);
    let host = host.ok_or("give the address at which the node is reached, as in n1=10.0.0.1")?;
    Ok(NewNode { subject, host })
}
