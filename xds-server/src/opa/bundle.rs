//! Turns a signed archive into configuration documents: the Rego modules, and one file with all data.
//!
//! The archive may have 4 MiB, packed or unpacked. Data files and the manifest's `roots` work as in OPA.

use super::json::Json;
use super::signature::{SIGNATURES, Verifier};
use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::Read;
use tidegate_api::tokens::hex;
use tidegate_config::BUNDLE_PREFIX;
use tidegate_controller::policy::Bundle;

/// Maximum bytes of an archive, both compressed and not.
pub(super) const SIZE_MAX: usize = 4 << 20;
/// The bundle's name in `data.system.bundles` and in decision logs.
pub(super) const NAME: &str = "tidegate";
/// The path under `data` at which OPA stores the revision.
const REVISION_PATH: [&str; 5] = ["system", "bundles", NAME, "manifest", "revision"];
const DATA: &str = "data.json";

/// A bundle with a valid signature, whose policy compiles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VerifiedBundle {
    /// The policy hash that the fleet has while the bundle is active. It covers the manifest's revision.
    pub(crate) hash: [u8; 32],
    pub(crate) revision: String,
    /// Names and contents, as they are stored in a configuration.
    pub(crate) documents: Vec<(String, String)>,
}

#[derive(Default, Deserialize)]
struct Manifest {
    revision: Option<String>,
    roots: Option<Vec<String>>,
    wasm: Option<Vec<serde::de::IgnoredAny>>,
}

impl VerifiedBundle {
    pub(crate) fn id(&self) -> String {
        hex(&self.hash)
    }

    /// Unpacks, verifies and compiles an archive. Blocks.
    pub(super) fn open(archive: &[u8], verifier: &Verifier) -> Result<Self> {
        let mut files = unpack(archive)?;
        let signatures = files.extract_if(.., |(name, _)| name.ends_with(SIGNATURES)).last();
        let (_, signatures) = signatures.context("it is not signed; build it with `opa build --signing-key`")?;
        verifier.verify(&signatures, &files)?;
        let mut manifest = Manifest::default();
        let mut data = Json::Object(BTreeMap::new());
        let mut documents = Vec::new();
        for (name, bytes) in files {
            let (folder, base) = name.rsplit_once('/').unwrap_or(("", name.as_str()));
            match base {
                "data.json" | "data.yaml" | "data.yml" => {
                    let path = segments(folder.trim_start_matches(['.', '/']));
                    Json::parse(&bytes).and_then(|value| data.insert(&path, value)).with_context(|| name.clone())?;
                }
                "patch.json" => bail!("it is a delta bundle; serve a snapshot bundle"),
                _ if base.ends_with(".manifest") => manifest = serde_json::from_slice(&bytes).context(name)?,
                _ if base.ends_with(".rego") => {
                    let text = String::from_utf8(bytes).with_context(|| format!("{name} is not UTF-8"))?;
                    documents.push((format!("{BUNDLE_PREFIX}{name}"), text));
                }
                _ => {}
            }
        }
        ensure!(manifest.wasm.is_none_or(|wasm| wasm.is_empty()), "it is compiled to Wasm; build it with `-t rego`");
        if let Some(roots) = &manifest.roots {
            check_roots(roots, &documents, &data)?;
        }
        let revision = manifest.revision.unwrap_or_default();
        data.insert(&REVISION_PATH, Json::string(&revision)).context("`data.system` is reserved")?;
        documents.push((format!("{BUNDLE_PREFIX}{DATA}"), data.to_string()));
        let hash = Bundle::compile(documents.clone())?.hash();
        Ok(Self { hash, revision, documents })
    }
}

/// The manifest's revision of the bundle among a policy's files, if there is one.
pub(crate) fn revision_in(files: &[(String, String)]) -> Option<String> {
    let (_, data) = files.iter().find(|(name, _)| name.strip_prefix(BUNDLE_PREFIX) == Some(DATA))?;
    let data: serde_json::Value = serde_json::from_str(data).ok()?;
    REVISION_PATH.iter().fold(&data, |value, key| &value[key]).as_str().map(str::to_owned)
}

/// The regular files of a gzipped tar archive. Nothing is written to disk.
fn unpack(archive: &[u8]) -> Result<Vec<(String, Vec<u8>)>> {
    let malformed = "it is not a complete .tar.gz file";
    let mut tar = Vec::new();
    flate2::read::MultiGzDecoder::new(archive).take(SIZE_MAX as u64 + 1).read_to_end(&mut tar).context(malformed)?;
    ensure!(tar.len() <= SIZE_MAX, "it unpacks to more than {} MiB", SIZE_MAX >> 20);
    let mut files = Vec::new();
    for entry in tar::Archive::new(tar.as_slice()).entries().context(malformed)? {
        let mut entry = entry.context(malformed)?;
        if entry.header().entry_type().is_file() {
            let name = String::from_utf8(entry.path_bytes().into_owned()).context("a file name is not UTF-8")?;
            let mut bytes = Vec::new();
            entry.read_to_end(&mut bytes).context(malformed)?;
            files.push((name.strip_prefix('/').unwrap_or(&name).to_owned(), bytes));
        }
    }
    Ok(files)
}

fn segments(path: &str) -> Vec<&str> {
    path.split('/').filter(|segment| !segment.is_empty()).collect()
}

/// Checks that the manifest's roots are disjoint, and contain all packages and data.
fn check_roots(roots: &[String], modules: &[(String, String)], data: &Json) -> Result<()> {
    let paths: Vec<Vec<&str>> = roots.iter().map(|root| segments(root)).collect();
    let roots_containing = |path: &[&str]| paths.iter().filter(|root| path.starts_with(root)).count();
    // Every root contains itself, so a second one is an overlap.
    ensure!(paths.iter().all(|root| roots_containing(root) == 1), "the manifest's roots {roots:?} overlap");
    for (name, text) in modules {
        let words = text.lines().flat_map(|line| line.split('#').next().unwrap_or_default().split_whitespace());
        // Outside comments, a module starts with the two words `package NAME`.
        let package = words.take(2).last().unwrap_or_default();
        let path: Vec<&str> = package.split(['.', '[', ']', '"']).filter(|segment| !segment.is_empty()).collect();
        ensure!(
            roots_containing(&path) == 1,
            "{name}: the package {package} is outside the manifest's roots {roots:?}"
        );
    }
    // Descend through the objects on the way to a root. Any other value that is not inside a root is an error.
    let mut unchecked = vec![(Vec::new(), data)];
    while let Some((path, value)) = unchecked.pop() {
        match value {
            _ if roots_containing(&path) == 1 => {}
            Json::Object(members) if path.is_empty() || paths.iter().any(|root| root.starts_with(&path)) => {
                unchecked.extend(members.iter().map(|(key, value)| ([&path[..], &[key.as_str()]].concat(), value)));
            }
            _ => bail!("`data.{}` is outside the manifest's roots {roots:?}", path.join(".")),
        }
    }
    Ok(())
}
