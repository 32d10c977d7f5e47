//! The image for containers: one layer with the program, a shell for process providers, their libraries and the CA
//! certificates. The archive has the layout of the Open Container Initiative, and the `manifest.json` of `docker save`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::{Packer, binary, made, sbom, write};
use crate::{command, packages};

/// The ID of the user that runs the node and owns its data folder.
const USER: u32 = 999;

const DATA: &str = "var/lib/wattle";

/// The CA certificates that the node trusts for servers outside the mesh.
const CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Default settings: like `wattle up -d`, the image serves HTTP unless `--http` says otherwise.
const SETTINGS: &str = "http = \"0.0.0.0:8080\"\n";

/// The shell that starts process providers.
const SHELL: &str = "bin/sh";

pub(super) fn pack(packer: &Packer) -> Result<PathBuf> {
    let layout = made(&packer.work.join("image"))?;
    let (layer, content) = layer(packer, &layout)?;
    let config = json!({
        "architecture": packer.binary.machine.debian,
        "os": "linux",
        "config": {
            "User": format!("{USER}:{USER}"),
            "Env": ["PATH=/usr/bin", format!("WATTLE_DATA=/{DATA}")],
            "Entrypoint": ["/usr/bin/wattle"],
            "Cmd": ["up"],
            "ExposedPorts": { "4747/udp": {}, "4747/tcp": {}, "8080/tcp": {} },
            "Volumes": { format!("/{DATA}"): {} },
            "StopSignal": "SIGTERM",
        },
        "rootfs": { "type": "layers", "diff_ids": [content] },
    });
    let version = &packer.binary.version;
    let config = blob(&layout, "application/vnd.oci.image.config.v1+json", &config)?;
    let name = format!("localhost/wattle:{version}");
    let for_docker = json!([
        { "Config": blob_path(&config)?, "RepoTags": [name], "Layers": [blob_path(&layer)?] }
    ]);
    write(&layout.join("manifest.json"), for_docker.to_string(), 0o644)?;
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": config,
        "layers": [layer],
    });
    let mut manifest = blob(&layout, "application/vnd.oci.image.manifest.v1+json", &manifest)?;
    let names = json!({
        "org.opencontainers.image.ref.name": version,
        "io.containerd.image.name": name,
    });
    if let Some(fields) = manifest.as_object_mut() {
        fields.insert("annotations".into(), names);
    }
    let index = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.index.v1+json",
        "manifests": [manifest],
    });
    write(&layout.join("index.json"), index.to_string(), 0o644)?;
    write(&layout.join("oci-layout"), json!({ "imageLayoutVersion": "1.0.0" }).to_string(), 0o644)?;
    let archive = packer.file(format!("wattle-{version}-{}.oci.tar", packer.binary.machine.debian));
    let _ = fs::remove_file(&archive);
    let parts = ["oci-layout", "index.json", "manifest.json", "blobs"];
    command::run(packer.tar(&layout, &archive, 0).arg("--create").args(parts))?;
    Ok(archive)
}

/// Builds the only layer. Returns its descriptor, and the digest of its uncompressed content.
fn layer(packer: &Packer, layout: &Path) -> Result<(Value, String)> {
    let root = made(&packer.work.join("root"))?;
    write(&root.join("usr/bin/wattle"), fs::read(&packer.binary.path)?, 0o755)?;
    let (shell, shell_libraries) = shell(packer)?;
    write(&root.join(SHELL), fs::read(shell)?, 0o755)?;
    write(&root.join("usr").join(sbom::PATH), fs::read(packer.tree.join(sbom::PATH))?, 0o644)?;
    write(&root.join("etc/wattle/wattle.toml"), SETTINGS, 0o644)?;
    for library in packer.binary.libraries()?.into_iter().chain(shell_libraries) {
        write(&root.join(library.strip_prefix("/")?), fs::read(&library)?, 0o755)?;
    }
    match fs::read(CERTIFICATES) {
        Ok(certificates) => {
            write(&root.join(CERTIFICATES.trim_start_matches('/')), certificates, 0o644)?
        }
        Err(error) => {
            eprintln!("the image has no CA certificates: {CERTIFICATES}: {error}")
        }
    }
    write(
        &root.join("etc/passwd"),
        format!("wattle:x:{USER}:{USER}::/{DATA}:/bin/false\n"),
        0o644,
    )?;
    write(&root.join("etc/group"), format!("wattle:x:{USER}:\n"), 0o644)?;
    let own = made(&packer.work.join("own"))?;
    made(&own.join(DATA))?;
    made(&own.join("tmp"))?;
    let tar = packer.work.join("layer.tar");
    command::run(packer.tar(&root, &tar, 0).args(["--create", "."]))?;
    command::run(packer.tar(&own, &tar, USER).args(["--append", "--mode=0700", DATA, "tmp"]))?;
    let content = digest(&tar)?;
    packer.gzip(&tar)?;
    let described = add_blob(
        layout,
        "application/vnd.oci.image.layer.v1.tar+gzip",
        &tar.with_extension("tar.gz"),
    )?;
    Ok((described, format!("sha256:{content}")))
}

/// A shell for the image's processor, with its libraries: this machine's, or else Debian's static BusyBox.
fn shell(packer: &Packer) -> Result<(PathBuf, Vec<PathBuf>)> {
    let machine = packer.binary.machine;
    if machine == binary::this_machine()? {
        let shell = Path::new("/").join(SHELL);
        let libraries = binary::libraries_of(&shell)?;
        return Ok((shell, libraries));
    }
    let folder = made(&packer.work.join("shell"))?;
    let files = packages::unpack("busybox-static", machine.debian, &folder)?;
    let shell = ["usr/bin/busybox", "bin/busybox"].map(|path| files.join(path));
    let shell = shell.into_iter().find(|path| path.is_file());
    Ok((shell.context("the package busybox-static has no busybox")?, Vec::new()))
}

/// The path in the archive of the blob that `descriptor` names.
fn blob_path(descriptor: &Value) -> Result<String> {
    let digest = descriptor.get("digest").and_then(Value::as_str);
    Ok(format!("blobs/{}", digest.context("a descriptor has no digest")?.replace(':', "/")))
}

fn blob(layout: &Path, media_type: &str, content: &Value) -> Result<Value> {
    let path = layout.join("blob");
    write(&path, content.to_string(), 0o644)?;
    add_blob(layout, media_type, &path)
}

/// Moves a file to the blob path of its digest, and returns its descriptor.
fn add_blob(layout: &Path, media_type: &str, file: &Path) -> Result<Value> {
    let (digest, size) = (digest(file)?, fs::metadata(file)?.len());
    fs::rename(file, made(&layout.join("blobs/sha256"))?.join(&digest))?;
    Ok(json!({ "mediaType": media_type, "digest": format!("sha256:{digest}"), "size": size }))
}

fn digest(file: &Path) -> Result<String> {
    let output = command::read(Command::new("sha256sum").arg(file))?;
    Ok(output.split_whitespace().next().context("sha256sum printed nothing")?.to_owned())
}
