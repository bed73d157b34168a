//! The keyword arguments of `holdfast.Volume`.

use crate::call::exception;
use holdfast_volume::{Options, Past};
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyDict;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Of a cache on disk, as on a mount.
const CACHE_BYTES: u64 = 100 << 30;
/// The options that go with `at`.
const OF_PAST: [&str; 8] =
    ["storage", "bucket", "credentials_file", "store_options", "backup_key", "uuid", "of_cluster", "trust_sources"];

/// Which volume is meant, and how it is reached.
fn of_volume(meta: Option<&str>, given: &Bound<'_, PyDict>) -> PyResult<Options> {
    let options = match (meta, value_of(given, "token")?, value_of(given, "token_file")?) {
        (None, Some(token), None) => Options::from_token(&token.extract::<String>()?),
        (None, None, Some(path)) => Options::from_token_file(path.extract::<PathBuf>()?),
        (Some(volume), None, None) if value_of(given, "bucket")?.is_some() => Options::without_cluster(volume),
        (_, None, None) => Options::from_env(meta),
        _ => return Err(PyTypeError::new_err("give only one of a volume, token and token_file")),
    };
    options.map_err(|error| exception(&error, None))
}

pub fn of(meta: Option<&str>, given: &Bound<'_, PyDict>) -> PyResult<Options> {
    let mut options = of_volume(meta, given)?;
    for (name, value) in given.iter().filter(|(_, value)| !value.is_none()) {
        let seconds = || {
            Duration::try_from_secs_f64(value.extract()?)
                .map_err(|error| PyValueError::new_err(format!("{name}: {error}")))
        };
        options = match name.extract::<String>()?.as_str() {
            "tls" => {
                let [ca, cert, key]: [PathBuf; 3] = value.extract()?;
                options.tls(ca, cert, key).map_err(|error| exception(&error, None))?
            }
            "cache_dir" => {
                let size = given.get_item("cache_size")?.map(|size| size.extract::<Option<u64>>()).transpose()?;
                options.disk_cache(value.extract::<PathBuf>()?, size.flatten().unwrap_or(CACHE_BYTES))
            }
            "cache_size" if given.get_item("cache_dir")?.is_some_and(|dir| !dir.is_none()) => options,
            "cache_size" | "memory_cache" => options.memory_cache(value.extract()?),
            "token" | "token_file" => options,
            "key_file" => options.key_file(value.extract::<PathBuf>()?),
            "label" => options.label(value.extract::<String>()?),
            "subdir" => options.subdir(value.extract::<String>()?),
            "read_only" => options.read_only(value.extract()?),
            "umask" => options.umask(value.extract()?),
            "access_times" => options.access_times(value.extract()?),
            "background_jobs" => options.background_jobs(value.extract()?),
            "timeout" => options.timeout(seconds()?),
            "connect_timeout" => options.connect_timeout(seconds()?),
            "open_cache" => options.open_cache(seconds()?),
            "read_from_followers" => options.read_from_followers(value.extract()?),
            "write_buffer" => options.write_buffer(value.extract()?),
            "read_ahead" => options.read_ahead(value.extract()?),
            "max_uploads" => options.max_uploads(value.extract()?),
            "replica" => options.replica(value.extract::<String>()?),
            "cache_group" => options.cache_group(value.extract::<String>()?),
            "fill_group_cache" => options.fill_group_cache(value.extract()?),
            "copy_group_cache" => options.copy_group_cache(value.extract()?),
            "upload_limit" => options.upload_limit(value.extract()?),
            "download_limit" => options.download_limit(value.extract()?),
            "at" => options.past(past(&value.str()?.to_cow()?, given)?),
            other if OF_PAST.contains(&other) => match value_of(given, "at")? {
                Some(_) => options,
                None => return Err(PyValueError::new_err(format!("{other} needs the option at"))),
            },
            other => return Err(PyTypeError::new_err(format!("a volume has no option {other:?}"))),
        };
    }
    Ok(options)
}

fn value_of<'py>(given: &Bound<'py, PyDict>, name: &str) -> PyResult<Option<Bound<'py, PyAny>>> {
    Ok(given.get_item(name)?.filter(|value| !value.is_none()))
}

fn past(at: &str, given: &Bound<'_, PyDict>) -> PyResult<Past> {
    let mut past = Past::at(at).map_err(|error| exception(&error, None))?;
    let needed = |name: &str| -> PyResult<String> {
        let missing = || PyValueError::new_err("storage and bucket go together");
        Ok(value_of(given, name)?.ok_or_else(missing)?.str()?.to_string())
    };
    for name in OF_PAST {
        let Some(value) = value_of(given, name)? else { continue };
        past = match name {
            "credentials_file" => past.credentials_file(value.extract::<PathBuf>()?),
            "store_options" => {
                let options: BTreeMap<String, String> = value.extract()?;
                options.iter().fold(past, |past, (name, value)| past.store_option(name, value))
            }
            "backup_key" => past.backup_key(value.extract::<PathBuf>()?),
            "uuid" => past.uuid(value.extract::<String>()?),
            "of_cluster" => past.of_cluster(value.extract::<String>()?),
            "trust_sources" => past.trust_sources(value.extract()?),
            _ => past.bucket(needed("storage")?, needed("bucket")?),
        };
    }
    Ok(past)
}
