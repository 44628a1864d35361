//! Default member ids, by which an operator finds the process: `HOST-PID-RANDOM`.

use baton_api_types::hex128;

pub(crate) fn generate(random: u128) -> String {
    // A simulation must not depend on its host.
    if cfg!(madsim) {
        return hex128(random);
    }
    let name = host_name().unwrap_or_else(|| "unknown".into());
    let label = name.chars().take_while(|c| *c != '.').take(63);
    let host: String =
        label.map(|c| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' }).collect();
    renew(&format!("{host}-{}-", std::process::id()), random)
}

/// Replaces the random part of an id.
pub(crate) fn renew(id: &str, random: u128) -> String {
    match id.rsplit_once('-') {
        Some((process, _)) => format!("{process}-{:.12}", hex128(random)),
        None => hex128(random),
    }
}

#[cfg(unix)]
fn host_name() -> Option<String> {
    let mut buffer = [0_u8; 256];
    // SAFETY: the buffer is writable for the given length during the call.
    let status = unsafe { libc::gethostname(buffer.as_mut_ptr().cast(), buffer.len()) };
    let name = std::ffi::CStr::from_bytes_until_nul(&buffer).ok()?;
    (status == 0 && !name.is_empty()).then(|| name.to_string_lossy().into_owned())
}

#[cfg(not(unix))]
fn host_name() -> Option<String> {
    std::env::var("COMPUTERNAME").ok()
}
