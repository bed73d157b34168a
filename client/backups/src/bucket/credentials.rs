//! Credentials of an object store: from the environment, a file or a prompt. Never from an argument, and never printed.

use super::credentials_file;
use crate::Operator;
use holdfast_blocks::codec::formats;
use holdfast_blocks::object::MACHINE;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::files::env_file::{self, Setting};
use holdfast_daemon::files::text_file;
use holdfast_daemon::process::environment;
use holdfast_daemon::text::units;
use holdfast_proto::pb;
use std::path::{Path, PathBuf};

/// Options of an object store, and where its credentials are.
#[derive(Clone, Debug, Default)]
pub struct StoreOptions {
    pub credentials_file: Option<PathBuf>,
    /// Name of the variable with the access key or user name.
    pub access_key_env: Option<String>,
    /// Name of the variable with the secret key or password.
    pub secret_key_env: Option<String>,
    /// Each is NAME=VALUE, and no secret.
    pub options: Vec<String>,
    /// The cluster keeps no credentials: each machine has its own.
    pub machine_credentials: bool,
    pub region: Option<String>,
}

/// A setting of a store, and the variables that may hold it. The first variable that is set wins.
struct Field {
    name: &'static str,
    secret: bool,
    /// Ask the user if it is missing.
    needed: bool,
    variables: &'static [&'static str],
}

/// A token that gives access to one container of Azure until some time.
const SAS: &str = "sas_token";

const fn field(name: &'static str, secret: bool, needed: bool, variables: &'static [&'static str]) -> Field {
    Field { name, secret, needed, variables }
}

impl Field {
    /// The variable that the store's own tools use.
    fn usual(&self) -> &'static str {
        self.variables[self.variables.len().min(2) - 1]
    }
}

const S3: [Field; 3] = [
    field("access_key_id", true, true, &["HOLDFAST_ACCESS_KEY", "AWS_ACCESS_KEY_ID"]),
    field("secret_access_key", true, true, &["HOLDFAST_SECRET_KEY", "AWS_SECRET_ACCESS_KEY"]),
    field("session_token", true, false, &["AWS_SESSION_TOKEN"]),
];
const GS: [Field; 1] = [field(
    "service_account_key",
    true,
    true,
    &["HOLDFAST_SECRET_KEY", "GOOGLE_SERVICE_ACCOUNT_KEY", "GOOGLE_SERVICE_ACCOUNT", "GOOGLE_APPLICATION_CREDENTIALS"],
)];
const AZURE: [Field; 3] = [
    field("account", false, true, &["HOLDFAST_ACCESS_KEY", "AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"]),
    field("account_key", true, true, &["HOLDFAST_SECRET_KEY", "AZURE_STORAGE_ACCOUNT_KEY"]),
    // Instead of the key.
    field(SAS, true, false, &["AZURE_STORAGE_SAS_TOKEN"]),
];
const WEBDAV: [Field; 2] = [
    field("username", true, false, &["HOLDFAST_ACCESS_KEY", "WEBDAV_USER", "WEBDAV_USERNAME"]),
    field("password", true, false, &["HOLDFAST_SECRET_KEY", "WEBDAV_PASSWORD"]),
];
/// JuiceFS's variables for the first three settings of a store. Other programs have such names too, so they count
/// only if the first two are both set, and no other variable is.
const GENERIC: [[&str; 3]; 2] =
    [["ACCESS_KEY", "SECRET_KEY", "SESSION_TOKEN"], ["MINIO_ACCESS_KEY", "MINIO_SECRET_KEY", "MINIO_SESSION_TOKEN"]];
/// Has all settings of Azure, as NAME=VALUE;NAME=VALUE.
const CONNECTION: &str = "AZURE_STORAGE_CONNECTION_STRING";
const IN_CONNECTION: [&str; 3] = ["AccountName", "AccountKey", "SharedAccessSignature"];
/// Options with these words in their names are refused, because all users of a machine can see arguments.
const SECRET_WORDS: [&str; 4] = ["secret", "password", "token", "key"];

fn fields_of(kind: &str) -> Result<&'static [Field], ClientError> {
    match kind {
        "s3" => Ok(&S3),
        "gs" => Ok(&GS),
        "azure" => Ok(&AZURE),
        "webdav" => Ok(&WEBDAV),
        "file" => Ok(&[]),
        other => usage(format!("--storage \"{other}\" is none of s3, gs, azure, webdav, file")),
    }
}

/// Finds the value of a variable.
type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Adds options and credentials to a storage that has a kind and a URL.
///
/// # Errors
/// Usage, if something is missing and there is no terminal to ask on.
pub fn gather(storage: &mut pb::Storage, given: &StoreOptions, operator: &dyn Operator) -> Result<(), ClientError> {
    if given.machine_credentials {
        storage.options.insert(MACHINE.to_owned(), "true".to_owned());
    }
    let file = given.credentials_file.as_deref().map(credentials_file::read).transpose()?;
    fill(storage, given, &environment::variable, &file.unwrap_or_default(), operator)?;
    complete(storage, operator)
}

/// The credentials in a file, for the store of `full`. The environment adds nothing, because it may have the full keys.
pub fn from_file(full: &pb::Storage, path: &Path, operator: &dyn Operator) -> Result<pb::Storage, ClientError> {
    let mut storage = pb::Storage { kind: full.kind.clone(), options: full.options.clone(), ..Default::default() };
    let given = StoreOptions { credentials_file: Some(path.to_owned()), ..StoreOptions::default() };
    fill(&mut storage, &given, &|_| None, &credentials_file::read(path)?, operator)?;
    if complete(&mut storage, &crate::operator::Unattended).is_err() || storage.secrets.is_empty() {
        return usage(format!("{} has only a part of the credentials: add the rest to the file", path.display()));
    }
    Ok(pb::Storage { secrets: storage.secrets, ..Default::default() })
}

/// A value, and the name under which it was found.
type Found = (String, String);

/// The values of a store's fields in one source, in the order of the fields.
fn find(kind: &str, given: &StoreOptions, lookup: Lookup<'_>) -> Result<Vec<Option<Found>>, ClientError> {
    let fields = fields_of(kind)?;
    let get = |name: &str| Some((lookup(name)?, name.to_owned()));
    let named = [given.access_key_env.as_deref(), given.secret_key_env.as_deref(), None];
    let of_field = |(field, named): (&Field, Option<&str>)| match named {
        Some(name) => get(name),
        None => field.variables.iter().find_map(|name| get(name)),
    };
    let found: Vec<_> = fields.iter().zip(named).map(of_field).collect();
    if found.iter().any(Option::is_some) || named.iter().any(Option::is_some) {
        return Ok(found);
    }
    if let Some(text) = lookup(CONNECTION).filter(|_| kind == "azure") {
        let part = |name| text.split(';').find_map(|part| part.trim().strip_prefix(name)?.strip_prefix('='));
        return Ok(IN_CONNECTION.map(|name| Some((part(name)?.to_owned(), CONNECTION.to_owned()))).into());
    }
    let generic = GENERIC.iter().map(|names| names.map(get)).find(|[name, key, _]| name.is_some() && key.is_some());
    // A store that works without credentials is never sent those of another program.
    Ok(generic.filter(|_| fields.get(1).is_some_and(|key| key.needed)).map_or(found, Vec::from))
}

/// The file wins over the environment. Whatever the environment adds to a file is remarked on.
fn fill(
    storage: &mut pb::Storage,
    given: &StoreOptions,
    env: Lookup<'_>,
    file: &[Setting],
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    add_options(storage, given)?;
    let (fields, keeps_none) = (fields_of(&storage.kind)?, keeps_none(storage));
    let setting = |name: &str| {
        // rclone's files have the names of the fields.
        let own = || env_file::value_of(file, fields.iter().find(|field| field.variables.contains(&name))?.name);
        env_file::value_of(file, name).or_else(own).filter(|setting| !setting.value.is_empty())
    };
    let in_file = find(&storage.kind, given, &|name| setting(name).map(|setting| setting.value.clone()))?;
    let path = given.credentials_file.as_deref().map(Path::display);
    let named = [given.access_key_env.as_deref(), given.secret_key_env.as_deref(), None];
    if let (Some(path), Some(first)) = (&path, fields.first())
        && !keeps_none
        && in_file.iter().all(Option::is_none)
    {
        let (line, usual) = (file.first().map_or(1, |setting| setting.line), first.usual());
        return usage(format!("{path}, line {line}: no line has credentials for {}; write {usual}=...", storage.kind));
    }
    // A key or token of the environment does not belong to the secret of the file.
    let has_secret = in_file.iter().skip(1).any(Option::is_some);
    let sources = in_file.into_iter().zip(find(&storage.kind, given, env)?).zip(named);
    for (index, (field, ((in_file, in_env), named))) in fields.iter().zip(sources).enumerate() {
        let is_replaced = has_secret && (index == 2 || (index == 1 && storage.kind == "azure")) && named.is_none();
        let (value, source) = match (in_file, in_env.filter(|_| !is_replaced), &path, named) {
            _ if field.secret && keeps_none => continue,
            (Some((value, name)), _, Some(path), _) => {
                (value, format!("{path}, line {}", setting(&name).map_or(1, |setting| setting.line)))
            }
            (_, Some((value, name)), ..) => {
                if let Some(path) = &path {
                    operator.remark(&format!("{path} has no {name}: using that of the environment"));
                }
                (value, format!("the environment variable {name}"))
            }
            (.., Some(name)) => {
                let advice = "set it, or leave out the flag that names it";
                return usage(format!("the environment variable {name} is empty; {advice}"));
            }
            _ => continue,
        };
        put(storage, field, checked(field, value, &source)?);
    }
    if storage.secrets.contains_key("account_key") {
        storage.secrets.remove(SAS);
    }
    Ok(())
}

/// The value that the cluster keeps.
fn checked(field: &Field, value: String, source: &str) -> Result<String, ClientError> {
    if field.name == "service_account_key" {
        return key_or_file(value);
    }
    // Only a password may begin or end with a space.
    let is_password = matches!(field.name, "password" | "secret_access_key");
    let value = if is_password { environment::cleaned(&value) } else { value.trim() };
    if value.contains(|letter: char| letter.is_control() && !(is_password && letter == '\t')) {
        return usage(format!("{source}: the {} has a line break or a control character in it", field.name));
    }
    Ok(value.to_owned())
}

/// Says when the cluster keeps credentials that end. All mounts fail then.
pub fn warn_if_they_end(storage: &pb::Storage, operator: &dyn Operator) {
    if let Some(why) = their_end(storage) {
        operator.remark(&format!(
            "warning: {why}. The cluster keeps these credentials, and when they end, all mounts fail with EIO. \
             Use permanent keys, or --machine-credentials if each machine has a role or a profile of its own; or renew \
             them in time with `holdfast config --update-credentials`"
        ));
    }
}

pub fn their_end(storage: &pb::Storage) -> Option<String> {
    if storage.secrets.contains_key("session_token") {
        return Some("the credentials are temporary (AWS_SESSION_TOKEN is set)".to_owned());
    }
    let end = storage.secrets.get(SAS)?.trim_start_matches('?').split('&').find_map(|pair| pair.strip_prefix("se="))?;
    Some(format!("the SAS token ends at {}", end.replace("%3A", ":")))
}

/// The region that AWS's tools use, for a bucket of Amazon for which none was given.
pub fn usual_region(storage: &pb::Storage) -> Option<String> {
    region_in(storage, &environment::variable)
}

fn region_in(storage: &pb::Storage, lookup: Lookup<'_>) -> Option<String> {
    let url = holdfast_blocks::object::spelling::unmarked(&storage.url);
    let is_open = storage.kind == "s3" && url.starts_with("s3://") && !storage.options.contains_key("region");
    if is_open { lookup("AWS_REGION").or_else(|| lookup("AWS_DEFAULT_REGION")) } else { None }
}

/// Whether the cluster keeps no credentials: the bucket is public, or each machine has its own.
fn keeps_none(storage: &pb::Storage) -> bool {
    ["skip_signature", MACHINE].iter().any(|name| storage.options.get(*name).is_some_and(|value| value == "true"))
}

fn put(storage: &mut pb::Storage, field: &Field, value: String) {
    let map = if field.secret { &mut storage.secrets } else { &mut storage.options };
    map.insert(field.name.to_owned(), value);
}

fn add_options(storage: &mut pb::Storage, given: &StoreOptions) -> Result<(), ClientError> {
    for option in &given.options {
        let Some((name, value)) = option.split_once('=') else {
            return usage(format!("--option \"{option}\" is not NAME=VALUE"));
        };
        if SECRET_WORDS.iter().any(|word| name.contains(word)) {
            return usage(format!("{name} is a secret: give it by environment, --credentials-file or at the prompt"));
        }
        // Clients of an earlier release know only numbers.
        let value = match name {
            "retry_deadline_ms" => {
                units::whole_ms(value).map_err(|why| ClientError::Usage(format!("--option {name}: {why}")))?.to_string()
            }
            // Clients take any other text for no limit.
            "upload_limit" | "download_limit" if environment::cleaned(value).parse::<u64>().is_err() => {
                let flag = name.replace('_', "-");
                return usage(format!(
                    "--option {name}: \"{value}\" is no number of bytes; `config --{flag}` takes units"
                ));
            }
            _ => environment::cleaned(value).to_owned(),
        };
        let name = if name == formats::VERIFY { formats::verify_name(storage) } else { name };
        storage.options.insert(name.to_owned(), value);
    }
    if let Some(region) = &given.region {
        storage.options.insert("region".to_owned(), region.trim().to_owned());
    }
    Ok(())
}

/// A Google key is JSON, or the path of a JSON file. The cluster keeps the key itself, so that clients need no file.
fn key_or_file(value: String) -> Result<String, ClientError> {
    if value.trim_start().starts_with('{') {
        return Ok(value);
    }
    let key = text_file::read(Path::new(&value))
        .or_else(|error| usage(format!("cannot read the service account's key file {value}: {error}")))?;
    let kind =
        serde_json::from_str(&key).ok().and_then(|key: serde_json::Value| Some(key["type"].as_str()?.to_owned()));
    match kind.as_deref() {
        None | Some("service_account") => Ok(key),
        Some(kind @ "authorized_user") => usage(format!(
            "{value} is no key of a service account, but of the type {kind}, which the cluster cannot use: make a key, \
             or pass --machine-credentials if each machine has such a file"
        )),
        Some(kind) => usage(format!("{value} has the unsupported type {kind:?}: name the key of a service account")),
    }
}

/// Asks the user for what is still missing.
fn complete(storage: &mut pb::Storage, operator: &dyn Operator) -> Result<(), ClientError> {
    let keeps_none = keeps_none(storage);
    for field in fields_of(&storage.kind)? {
        let known = storage.secrets.contains_key(field.name) || storage.options.contains_key(field.name);
        let replaced = field.name == "account_key" && storage.secrets.contains_key(SAS);
        if known || replaced || (keeps_none && field.secret) || !field.needed {
            continue;
        }
        let Some(answer) = operator.secret(field.name) else {
            return usage(format!(
                "no {} for {} storage: set {}, pass --credentials-file, or run this in a terminal to be asked (if each \
                 machine has its own credentials: --machine-credentials; for a public bucket: --option \
                 skip_signature=true)",
                field.name,
                storage.kind,
                field.usual()
            ));
        };
        let value = answer.context(format_args!("cannot ask for {}", field.name))?;
        put(storage, field, value.trim().to_owned());
    }
    Ok(())
}

fn usage<T>(message: String) -> Result<T, ClientError> {
    Err(ClientError::Usage(message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operator::Unattended;

    fn filled(kind: &str, given: &StoreOptions, env: &[(&str, &str)]) -> Result<pb::Storage, ClientError> {
        let mut storage = pb::Storage { kind: kind.to_owned(), ..Default::default() };
        let lookup = |name: &str| env.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned());
        fill(&mut storage, given, &lookup, &[], &Unattended)?;
        Ok(storage)
    }

    #[test]
    fn each_kind_finds_its_own_variables() {
        let s3 = filled("s3", &StoreOptions::default(), &[("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "s")]);
        let secrets = s3.unwrap().secrets;
        assert_eq!((secrets["access_key_id"].as_str(), secrets["secret_access_key"].as_str()), ("a", "s"));
        let azure = filled(
            "azure",
            &StoreOptions::default(),
            &[("AZURE_STORAGE_ACCOUNT", "n"), ("AZURE_STORAGE_ACCOUNT_KEY", "k")],
        );
        let azure = azure.unwrap();
        assert_eq!((azure.options["account"].as_str(), azure.secrets["account_key"].as_str()), ("n", "k"));
        let gs = filled("gs", &StoreOptions::default(), &[("GOOGLE_SERVICE_ACCOUNT_KEY", "{}")]).unwrap();
        assert_eq!(gs.secrets["service_account_key"], "{}");
        assert!(filled("file", &StoreOptions::default(), &[("AWS_ACCESS_KEY_ID", "a")]).unwrap().secrets.is_empty());
        assert!(filled("ftp", &StoreOptions::default(), &[]).is_err());
    }

    #[test]
    fn credentials_that_end_are_noticed() {
        let account = ("AZURE_STORAGE_ACCOUNT", "n");
        let token = ("AZURE_STORAGE_SAS_TOKEN", "?sv=2022-11-02&se=2027-01-01T00%3A00%3A00Z&sig=x");
        let mut sas = filled("azure", &StoreOptions::default(), &[account, token]).unwrap();
        assert_eq!(their_end(&sas).as_deref(), Some("the SAS token ends at 2027-01-01T00:00:00Z"));
        assert_eq!(complete(&mut sas, &Unattended), Ok(()), "needs no key");
        let key = ("AZURE_STORAGE_ACCOUNT_KEY", "k");
        assert_eq!(their_end(&filled("azure", &StoreOptions::default(), &[account, token, key]).unwrap()), None);
        let keys = [("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "s"), ("AWS_SESSION_TOKEN", "t")];
        assert!(their_end(&filled("s3", &StoreOptions::default(), &keys).unwrap()).is_some());
        assert_eq!(their_end(&filled("s3", &StoreOptions::default(), &keys[..2]).unwrap()), None);
    }

    #[test]
    fn the_region_of_awss_tools_is_for_buckets_of_amazon_without_one() {
        let region = |url: &str, chosen: Option<&str>| {
            let mut storage = pb::Storage { kind: "s3".into(), url: url.into(), ..Default::default() };
            storage.options.extend(chosen.map(|region| ("region".to_owned(), region.to_owned())));
            region_in(&storage, &|name| (name == "AWS_DEFAULT_REGION").then(|| "eu-west-1".to_owned()))
        };
        assert_eq!(region("s3://bucket", None).as_deref(), Some("eu-west-1"));
        assert_eq!((region("s3://bucket", Some("us-west-2")), region("https://minio/bucket", None)), (None, None));
    }

    #[test]
    fn a_google_login_of_a_person_is_no_key() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let keep = |kind: &str| {
            std::fs::write(file.path(), format!("{{\"type\": \"{kind}\"}}")).unwrap();
            let path = file.path().to_str().unwrap();
            filled("gs", &StoreOptions::default(), &[("GOOGLE_APPLICATION_CREDENTIALS", path)])
        };
        assert!(keep("service_account").unwrap().secrets["service_account_key"].contains("type"));
        assert!(keep("authorized_user").unwrap_err().to_string().contains("--machine-credentials"));
        assert!(!keep("external_account").unwrap_err().to_string().contains("--machine-credentials"));
    }

    #[test]
    fn where_each_machine_has_its_own_no_secret_is_kept() {
        let mut storage = pb::Storage { kind: "azure".into(), ..Default::default() };
        let given = StoreOptions { machine_credentials: true, ..Default::default() };
        storage.options.insert(MACHINE.into(), "true".into());
        let lookup = |name: &str| Some(name.to_owned());
        fill(&mut storage, &given, &lookup, &[], &Unattended).unwrap();
        assert!(storage.secrets.is_empty() && storage.options.contains_key("account"));
        assert_eq!(complete(&mut storage, &Unattended), Ok(()));
    }

    #[test]
    fn our_own_variables_win_and_named_ones_win_over_all() {
        let env = [("HOLDFAST_ACCESS_KEY", "ours"), ("AWS_ACCESS_KEY_ID", "theirs"), ("MINE", "named")];
        assert_eq!(filled("s3", &StoreOptions::default(), &env).unwrap().secrets["access_key_id"], "ours");
        let given = StoreOptions { access_key_env: Some("MINE".into()), ..Default::default() };
        assert_eq!(filled("s3", &given, &env).unwrap().secrets["access_key_id"], "named");
        let given = StoreOptions { secret_key_env: Some("UNSET".into()), ..Default::default() };
        assert!(filled("s3", &given, &env).unwrap_err().to_string().contains("UNSET"));
    }

    #[test]
    fn a_secret_is_not_taken_as_an_argument() {
        let given = StoreOptions { options: vec!["secret_access_key=hunter2".into()], ..Default::default() };
        let error = filled("s3", &given, &[]).unwrap_err().to_string();
        assert!(error.contains("is a secret") && !error.contains("hunter2"), "{error}");
        let options = vec!["a=b".into(), "retry_deadline_ms=3s".into()];
        let given = StoreOptions { options, region: Some("x".into()), ..Default::default() };
        let options = filled("s3", &given, &[]).unwrap().options;
        assert_eq!((options["a"].as_str(), options["region"].as_str()), ("b", "x"));
        assert_eq!(options["retry_deadline_ms"], "3000");
    }

    #[test]
    fn the_variables_of_juicefs_count_if_there_are_no_others() {
        let secrets = |kind, env: &[_]| filled(kind, &StoreOptions::default(), env).unwrap().secrets;
        let both = [("ACCESS_KEY", "a"), ("SECRET_KEY", "s"), ("AWS_SECRET_ACCESS_KEY", "theirs")];
        assert_eq!(secrets("s3", &both[..2])["secret_access_key"], "s");
        assert_eq!(secrets("s3", &both).into_values().collect::<Vec<_>>(), ["theirs"]);
        assert!(secrets("s3", &both[1..2]).is_empty() && secrets("gs", &both).is_empty());
        let connection = [(CONNECTION, "DefaultEndpointsProtocol=https;AccountName=n;AccountKey=k==")];
        assert_eq!(secrets("azure", &connection)["account_key"], "k==");
    }
}
