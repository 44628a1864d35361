//! How the static binary resolves host names.

/// Limits the lookup of host names to `/etc/hosts` and DNS, which a static glibc has built in. It
/// would otherwise load the modules that `/etc/nsswitch.conf` names, and crash in `myhostname`, which
/// Fedora lists before DNS. Call this before any other thread starts.
pub fn configure() {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    {
        use std::ffi::{c_char, c_int};
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        // SAFETY: both are C strings, which the call only reads. After an error nothing has changed.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
