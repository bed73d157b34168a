//! Pure: what the parameters of a StorageClass say about its volumes.

use super::dirs::OWN;
use crate::mounts::digest;
use crate::volume_id::VolumeId;
use holdfast_proto::limits::volume_name_ok;
use std::collections::BTreeMap;

/// The specification's limit for the id of a volume.
const ID_BYTES_MAX: usize = 128;
const DIRECTORY: &str = "/csi";
/// Anybody may write: which users a pod has is not known yet.
const MODE: u32 = 0o777;
const PARAMETERS: &str = "volume, directory, mode, uid and gid";

/// Parameters with this prefix have the same meaning for all drivers.
pub(crate) const COMMON: &str = "csi.storage.k8s.io/";
/// Those that name the object for which a volume is made. Kubernetes' own provisioner adds them to those of the class,
/// with --extra-create-metadata. A pattern may use them, as ${pvc.name}.
const CLAIM: [(&str, &str); 3] =
    [("${pvc.namespace}", "pvc/namespace"), ("${pvc.name}", "pvc/name"), ("${pv.name}", "pv/name")];
/// Steps for which a class may name a Secret. This driver needs one for the first step only.
const STEPS: [&str; 6] =
    ["node-publish", "node-stage", "provisioner", "controller-publish", "controller-expand", "node-expand"];

pub type Parameters = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Class {
    pub volume: String,
    /// The directory that has the volumes' directories, without a slash at the ends.
    pub directory: String,
    pub mode: u32,
    /// Owner and group of a new volume's directory.
    pub owner: (u32, u32),
}

/// The Secret with the certificate with which a volume is mounted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secret {
    pub name: String,
    pub namespace: String,
}

/// Adds the names of a claim to the parameters of its class.
pub(crate) fn add_claim(parameters: &mut Parameters, namespace: String, name: String, volume: String) {
    let names = CLAIM.iter().zip([namespace, name, volume]);
    parameters.extend(names.map(|((_, parameter), name)| (format!("{COMMON}{parameter}"), name)));
}

/// Puts the names of the claim into a pattern.
fn fill(pattern: &str, parameters: &Parameters) -> Result<String, String> {
    let name = |parameter: &str| parameters.get(&format!("{COMMON}{parameter}"));
    let known = CLAIM.iter().filter_map(|(word, parameter)| Some((word, name(parameter)?)));
    let filled = known.fold(pattern.to_owned(), |pattern, (word, name)| pattern.replace(word, name));
    if !filled.contains("${") {
        return Ok(filled);
    }
    let known = CLAIM.map(|(word, _)| word).join(", ");
    Err(format!(
        "\"{filled}\" has a word that stands for nothing; known are {known} (from Kubernetes' own provisioner \
                 only with --extra-create-metadata)"
    ))
}

/// The Secret that a class names. None: volumes are mounted with the certificate of the driver.
///
/// # Errors
/// The class wants one, and does not say which.
pub fn secret(parameters: &Parameters) -> Result<Option<Secret>, String> {
    let part = |step: &str, part: &str| {
        let parameter = format!("{COMMON}{step}-secret-{part}");
        parameters.get(&parameter).map(|pattern| fill(pattern, parameters)).transpose().map(|value| (parameter, value))
    };
    let [wanted, other, ..] = STEPS;
    let ((name_is, name), (namespace_is, namespace)) = (part(wanted, "name")?, part(wanted, "namespace")?);
    let (name, namespace) = match (name, namespace) {
        (Some(name), Some(namespace)) => (name, namespace),
        (None, None) if part(other, "name")?.1.is_none() => return Ok(None),
        (None, None) => return Err(format!("volumes are mounted with the Secret of {name_is}, which is missing")),
        (None, _) => return Err(format!("the parameter {name_is} is missing beside {namespace_is}")),
        (_, None) => return Err(format!("the parameter {namespace_is} is missing beside {name_is}")),
    };
    if name.is_empty() || namespace.is_empty() {
        return Err(format!("{name_is} and {namespace_is} must not be empty"));
    }
    Ok(Some(Secret { name, namespace }))
}

/// Whether a parameter without its prefix is one of those that Kubernetes knows.
fn is_common(parameter: &str) -> bool {
    let of_step = |step: &&str| matches!(parameter.strip_prefix(*step), Some("-secret-name" | "-secret-namespace"));
    parameter == "fstype" || CLAIM.iter().any(|(_, known)| *known == parameter) || STEPS.iter().any(of_step)
}

fn mode(value: &str) -> Result<u32, String> {
    let Some(mode) = u32::from_str_radix(value, 8).ok().filter(|mode| *mode <= 0o7777) else {
        return Err(format!("mode \"{value}\" is not one as chmod(1) takes, e.g. 0770"));
    };
    // YAML reads 0770 as the number 504. As a mode, 504 keeps the owner from writing.
    match value.parse().ok().filter(|number| mode & 0o200 == 0 && !value.starts_with('0') && is_usual(*number)) {
        Some(meant) => Err(format!(
            "mode \"{value}\" is what YAML makes of {meant:04o} without quotes: write \"{meant:04o}\", or \"0{value}\" if \
             you mean that"
        )),
        None => Ok(mode),
    }
}

/// Whether a directory may have such a mode: its owner may do all, and nobody may read or write without entering.
fn is_usual(mode: u32) -> bool {
    let may_enter = |shift: u32| matches!(mode >> shift & 7, 0 | 1 | 3 | 5 | 7);
    mode <= 0o7777 && mode & 0o700 == 0o700 && may_enter(3) && may_enter(0)
}

fn id(name: &str, value: &str) -> Result<u32, String> {
    let id = value.parse().ok().filter(|id| *id != u32::MAX);
    id.ok_or_else(|| format!("{name} \"{value}\" is not the number of a user or group"))
}

impl Class {
    /// `volume`: the Holdfast volume if the parameters name none.
    ///
    /// # Errors
    /// What is wrong with the parameters.
    pub fn parse(parameters: &Parameters, volume: Option<&str>) -> Result<Class, String> {
        let mut class = Class { volume: String::new(), directory: DIRECTORY.to_owned(), mode: MODE, owner: (0, 0) };
        let mut volume = volume.map(str::to_owned);
        for (name, value) in parameters {
            match name.as_str() {
                "volume" if volume_name_ok(value) => volume = Some(value.clone()),
                "volume" => return Err(format!("\"{value}\" is no name of a Holdfast volume")),
                "directory" => class.directory.clone_from(value),
                "mode" => class.mode = mode(value)?,
                "uid" => class.owner.0 = id(name, value)?,
                "gid" => class.owner.1 = id(name, value)?,
                _ => match name.strip_prefix(COMMON) {
                    Some(common) if is_common(common) => {}
                    Some(_) => return Err(format!("unknown parameter \"{name}\": is it misspelt?")),
                    None => return Err(format!("unknown parameter \"{name}\"; known are {PARAMETERS}")),
                },
            }
        }
        secret(parameters)?;
        class.volume = volume.ok_or("the parameter \"volume\" is missing: name a Holdfast volume")?;
        class.directory = class.directory.trim_matches('/').to_owned();
        Ok(class)
    }

    /// The id of the volume that is asked for under this name.
    ///
    /// # Errors
    /// The directory's path is too long or invalid.
    pub fn volume_id(&self, name: &str, parameters: &Parameters) -> Result<VolumeId, String> {
        let directory = fill(&self.directory, parameters)?;
        if directory.split('/').next() == Some(OWN) {
            return Err(format!("directory \"{directory}\" is the driver's own: choose one outside of /{OWN}"));
        }
        id_in(&self.volume, &directory, name)
    }
}

/// The id of a volume or snapshot with this name in a directory.
///
/// # Errors
/// The directory's path is too long or invalid.
pub(crate) fn id_in(volume: &str, directory: &str, name: &str) -> Result<VolumeId, String> {
    let above = if directory.is_empty() { String::new() } else { format!("{directory}/") };
    let room = ID_BYTES_MAX.saturating_sub(volume.len() + 1 + above.len());
    let whole = file_name(name);
    let short = if whole.len() <= room { whole } else { shortened(&whole, room) };
    let id = VolumeId { volume: volume.to_owned(), path: format!("{above}{short}") };
    match VolumeId::parse(&id.to_string()) {
        Some(same) if same == id => Ok(id),
        _ => Err(format!("directory \"{directory}\" is invalid or too long")),
    }
}

/// The name with only such bytes as need no quoting anywhere.
fn file_name(name: &str) -> String {
    let coded = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' => char::from(byte).to_string(),
        _ => format!("%{byte:02x}"),
    };
    name.bytes().map(coded).collect()
}

/// A name of at most `room` bytes, which no other name has.
fn shortened(name: &str, room: usize) -> String {
    let end = format!("-{}", digest(name));
    format!("{}{end}", &name[..room.saturating_sub(end.len()).min(name.len())])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(parameters: &[(&str, &str)]) -> Parameters {
        parameters.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    fn class(parameters: &[(&str, &str)]) -> Result<Class, String> {
        Class::parse(&all(parameters), Some("data"))
    }

    #[test]
    fn every_name_has_a_place_of_its_own() {
        let class = class(&[("volume", "other"), ("directory", "/a/b/"), ("mode", "0750")]).expect("parses");
        assert_eq!(class.mode, 0o750);
        let id = |name: &str| class.volume_id(name, &Parameters::new()).expect("an id").to_string();
        assert_eq!(id("../x y"), "other/a/b/%2e%2e%2fx%20y");
        let long = "n".repeat(128);
        assert_eq!((id(&long).len(), id(&long) == id(&format!("{long}n"))), (ID_BYTES_MAX, false));
    }

    #[test]
    fn a_directory_may_have_the_names_of_the_claim() {
        let class = class(&[("directory", "/teams/${pvc.namespace}/${pvc.name}")]).expect("parses");
        let mut parameters = Parameters::new();
        assert!(class.volume_id("pvc-1", &parameters).expect_err("no names").contains("--extra-create-metadata"));
        add_claim(&mut parameters, "red".into(), "vectors".into(), "pvc-1".into());
        assert_eq!(class.volume_id("pvc-1", &parameters).expect("an id").to_string(), "data/teams/red/vectors/pvc-1");
        add_claim(&mut parameters, "..".into(), "vectors".into(), "pvc-1".into());
        assert!(class.volume_id("pvc-1", &parameters).is_err());
    }

    #[test]
    fn wrong_parameters_are_named() {
        for (parameter, part) in [
            (("mode", "9"), "mode"),
            (("size", "1"), "unknown"),
            (("volume", "/"), "no name"),
            (("uid", "root"), "uid"),
            (("gid", "4294967295"), "gid"),
            (("csi.storage.k8s.io/node-publish-secret-nmae", "x"), "secret-nmae"),
            (("csi.storage.k8s.io/node-publishsecret-name", "x"), "publishsecret"),
        ] {
            assert!(class(&[parameter]).expect_err("is wrong").contains(part));
        }
        for known in ["pvc/name", "fstype", "provisioner-secret-name", "node-expand-secret-namespace"] {
            assert!(class(&[(&format!("{COMMON}{known}"), "x")]).is_ok(), "{known}");
        }
        assert!(Class::parse(&Parameters::new(), None).expect_err("no volume").contains("missing"));
        let outside = class(&[("directory", "a/../b")]).expect("parses");
        assert!(outside.volume_id("x", &Parameters::new()).is_err());
    }

    #[test]
    fn a_mode_that_yaml_has_read_as_a_number_is_refused() {
        for (number, meant) in [("504", "0770"), ("511", "0777"), ("505", "0771"), ("1533", "2775")] {
            assert!(class(&[("mode", number)]).expect_err("is a number").contains(meant), "{number}");
        }
        for (mode, is) in [("0504", 0o504), ("770", 0o770), ("555", 0o555), ("500", 0o500), ("2770", 0o2770)] {
            assert_eq!(class(&[("mode", mode)]).expect("parses").mode, is, "{mode}");
        }
    }

    #[test]
    fn a_secret_that_is_named_in_part_is_refused() {
        let (name, namespace) =
            ("csi.storage.k8s.io/node-publish-secret-name", "csi.storage.k8s.io/node-publish-secret-namespace");
        assert!(class(&[(name, "x")]).expect_err("no namespace").contains(namespace));
        assert!(class(&[(namespace, "x")]).expect_err("no name").contains(name));
        assert!(class(&[(name, ""), (namespace, "x")]).is_err());
        assert!(class(&[(name, "${pvc.nmae}"), (namespace, "x")]).expect_err("misspelt").contains("${pvc.nmae}"));
        // Other drivers read the Secret of this step.
        assert!(class(&[("csi.storage.k8s.io/node-stage-secret-name", "x")]).expect_err("unused").contains(name));
        assert_eq!(secret(&all(&[])), Ok(None));
        let mut parameters = all(&[(name, "of-${pvc.name}"), (namespace, "${pvc.namespace}")]);
        add_claim(&mut parameters, "red".into(), "vectors".into(), "pvc-1".into());
        assert_eq!(secret(&parameters), Ok(Some(Secret { name: "of-vectors".into(), namespace: "red".into() })));
    }
}
