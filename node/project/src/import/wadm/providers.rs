//! Maps wasmCloud's providers to Wattle's.

use std::collections::BTreeMap;

use wattle_contracts::id::{LinkName, LocalName, SubjectPattern};
use wattle_contracts::record::{Backend, Grant, ProviderKind, SubscriptionSpec};

use super::super::{Draft, ImportError, parsed};

/// A link from a component to a provider.
pub(super) struct ToProvider<'a> {
    pub(super) from: &'a LocalName,
    pub(super) name: LinkName,
    pub(super) target: LocalName,
    /// The provider's image reference.
    pub(super) image: &'a str,
    pub(super) contract: String,
    pub(super) settings: BTreeMap<String, String>,
}

/// Declares the equivalent Wattle provider, and links the component to it.
pub(super) fn link(draft: &mut Draft, link: ToProvider<'_>) -> Result<(), ImportError> {
    let ToProvider { from, name, target, image, contract, settings } = link;
    let about = format!("component `{from}`");
    let kind = match contract.as_str() {
        "wasi:http" => {
            draft.note(
                &about,
                "it may send requests to any host: list those that it needs in `hosts` of its link",
            );
            return draft.internet(from, vec!["*".into()]);
        }
        "wasi:keyvalue" if image.contains("keyvalue-redis") => {
            let url = match settings.get("url").map_or("127.0.0.1:6379", String::as_str) {
                url if url.contains("://") => url.to_owned(),
                address => format!("redis://{address}"),
            };
            // Examples use Redis's listen address to mean the local machine.
            let url = url.replace("//0.0.0.0", "//127.0.0.1");
            let settings = BTreeMap::from([("url".into(), url)]);
            ProviderKind::Backend(Box::new(Backend {
                contract,
                name: "redis".into(),
                settings,
                secrets: BTreeMap::new(),
            }))
        }
        "wasi:keyvalue" => {
            draft.note(&about, format!("it uses an empty store in the mesh instead of {image}"));
            ProviderKind::KeyValue
        }
        "wasi:blobstore" => {
            draft.note(&about, format!("it uses an empty blob store on a node instead of {image}"));
            ProviderKind::embedded(&contract).ok_or(ImportError::NoBlobStore)?
        }
        "wasmcloud:messaging" => {
            draft.note(
                &about,
                "it may publish to any subject: list those that it needs in `subjects` of its link",
            );
            ProviderKind::Messaging { subjects: vec![parsed(">")?] }
        }
        "wasmcloud:postgres" => postgres(draft, &target, &settings),
        _ => {
            draft.note(
                &about,
                format!("its link of `{contract}` is left out: nodes have no adapter for that"),
            );
            return Ok(());
        }
    };
    draft.link(from, name, target.as_str(), kind, Grant::default())
}

/// A PostgreSQL server. Its password is a secret of the provider, wherever it was before.
fn postgres(
    draft: &mut Draft,
    provider: &LocalName,
    settings: &BTreeMap<String, String>,
) -> ProviderKind {
    let about = format!("provider `{provider}`");
    let url = postgres_url(settings);
    if url.is_none() {
        let example = "url = \"postgres://USER@HOST/DATABASE\"";
        draft.note(&about, format!("set the server's address in its `settings`: {example}"));
    }
    let id = format!("{}/{provider}", draft.manifest.app);
    draft.note(&about, format!("its password is a secret: wattle secret put {id} password"));
    let settings = url.map(|url| ("url".to_owned(), url)).into_iter().collect();
    let (contract, name) = ("wattle:sql".to_owned(), "postgres".to_owned());
    ProviderKind::Backend(Box::new(Backend { contract, name, settings, secrets: BTreeMap::new() }))
}

/// The server's URL, if all its parts are present and need no escaping.
fn postgres_url(settings: &BTreeMap<String, String>) -> Option<String> {
    let is_plain = |text: &&String| {
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        !text.is_empty() && text.bytes().all(fits)
    };
    let part = |name: &str| settings.get(&format!("POSTGRES_{name}")).filter(is_plain);
    let (user, host) = (part("USERNAME")?, part("HOST")?);
    let (port, database) = (part("PORT")?, part("DATABASE")?);
    let has_tls = part("TLS_REQUIRED")
        .is_some_and(|text| ["true", "yes"].contains(&text.to_lowercase().as_str()));
    let mode = if has_tls { "?sslmode=require" } else { "" };
    Some(format!("postgres://{user}@{host}:{port}/{database}{mode}"))
}

/// Subscribes a component to the subjects that a provider delivered to it.
pub(super) fn subscribe(
    draft: &mut Draft,
    component: LocalName,
    settings: &BTreeMap<String, String>,
) {
    let about = format!("component `{component}`");
    let mut subjects: Vec<SubjectPattern> = Vec::new();
    let all = settings.get("subscriptions").map_or("", String::as_str);
    for one in all.split(',').filter(|one| !one.trim().is_empty()) {
        // The queue group follows a `|`. In a mesh, the component is the group.
        let subject = one.split_once('|').map_or(one, |(subject, _)| subject).trim();
        match subject.parse() {
            Ok(subject) => subjects.push(subject),
            Err(error) => draft.note(&about, format!("a subscription is left out: {error}")),
        }
    }
    if subjects.is_empty() {
        draft.note(&about, "list the subjects of its messages in [[subscribe]]");
    } else {
        let group = component.clone();
        draft.manifest.subscriptions.push(SubscriptionSpec {
            component,
            subjects,
            group,
            provider: None,
            inbox: None,
        });
    }
}
